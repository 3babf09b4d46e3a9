---
- name: Show that the pinned release is not installed yet
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} keeps its engine until swarm.cluster.upgrade installs docker-ce {{ swarm_engine_source.version }}"
  when:
    - swarm_engine_source.pending | default(false)
    - not swarm_engine_upgrade | bool

- name: Show which recommended packages are missing
  ansible.builtin.debug:
    msg: >-
      Install {{ swarm_engine_lacking.values() | flatten | join(' and ') }} on {{ inventory_hostname }} and
      restart the engine. It needs ca-certificates for public registries, and apparmor to confine containers
  when:
    - swarm_engine_lacking | length > 0
    - not swarm_engine_from_mirror

- name: Show settings deferred in guest mode
  ansible.builtin.debug:
    msg: >-
      swarm_engine_guest: the engine stays as it is. Once it has left the Docker Swarm and swarm_engine_guest is false, this role sets
      in /etc/docker/daemon.json: {{ swarm_engine_later | to_json }}
  when:
    - swarm_engine_guest | bool
    - swarm_engine_later | length > 0
