---
- name: Gather facts about the host
  swarm.cluster.swarm_host_info:
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

- name: List the managers that stay
  ansible.builtin.set_fact:
    cluster_remaining: "{{ groups.managers | reject('in', ansible_play_hosts_all) }}"

# If the first one is down, ask the next.
- name: Find one of them that responds
  swarm.cluster.swarm_info:
  delegate_to: "{{ item }}"
  loop: "{{ cluster_remaining }}"
  loop_control:
    index_var: cluster_index
  run_once: true
  ignore_unreachable: true
  failed_when: false
  register: cluster_asked
  # In a loop, the variable holds the result of the previous iteration.
  when: cluster_index == 0 or (cluster_asked is not skipped and cluster_asked.nodes | default([]) | length == 0)

- name: Store its name
  ansible.builtin.set_fact:
    cluster_staying: >-
      {{ cluster_asked.results | default([]) | rejectattr('skipped', 'defined') | selectattr('nodes', 'defined') | selectattr('nodes')
         | map(attribute='item') | list }}

- name: Check that the managers that stay can be informed
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is a member of the swarm, but none of the managers that stay responds ({{ cluster_remaining | join(', ') }}):
      start them, or remove them in the same run; otherwise they would keep counting this host as a member
  when:
    - ansible_facts.cluster_host.swarm.state == 'active'
    - cluster_remaining | length > 0
    - cluster_staying | length == 0

- name: Demote the host if it is a manager and others stay
  swarm.cluster.swarm_node:
    node: "{{ ansible_facts.cluster_host.swarm.node_id }}"
    role: worker
  delegate_to: "{{ cluster_staying | first | default(inventory_hostname) }}"
  throttle: 1
  when:
    - ansible_facts.cluster_host.swarm.manager
    - cluster_staying | length > 0

- name: Leave the swarm
  swarm.cluster.swarm_member:
    state: absent
    force: true
  register: cluster_left
  when: ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive']

- name: Remove the node from the swarm's records
  swarm.cluster.swarm_node:
    node: "{{ ansible_facts.cluster_host.swarm.node_id }}"
    state: absent
    force: true
  delegate_to: "{{ cluster_staying | first | default(inventory_hostname) }}"
  when:
    - ansible_facts.cluster_host.swarm.node_id != ''
    - cluster_staying | length > 0

- name: Stop the agent and its network plugin
  swarm.cluster.swarm_unit:
    units: [swarm-agent.service, swarm-agent-net.service, swarm-agent-wireguard.service]
    state: stopped
    enabled: false

- name: Remove leftover task containers
  swarm.cluster.swarm_containers:
    engine_socket: "{{ ansible_facts.cluster_host.engine.socket }}"
    label: swarm-agent.cluster.id
  when:
    - ansible_facts.cluster_host.engine.answers
    # In check mode, the containers are still there that leaving would have removed.
    - not ansible_check_mode or cluster_left is not changed

# Settings that need a restart come first: containers survive it as long as live-restore is in force.
- name: Restore the engine's settings that need a restart
  swarm.cluster.swarm_engine_settings:
    state: absent
    keep: [live-restore]
  register: cluster_settings

- name: Restart the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: restarted
  when: cluster_settings.settings | length > 0

# On a reload, the engine applies the keys that are present; a key that was removed stays in force.
- name: Turn off live-restore if it was turned on for the agent
  swarm.cluster.swarm_engine_settings:
    settings:
      live-restore: false
  when: "'live-restore' in cluster_settings.ours"

- name: Reload the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: reloaded
  when: "'live-restore' in cluster_settings.ours"

- name: Restore the other settings and the registries' certificates
  swarm.cluster.swarm_engine_settings:
    state: absent

- name: Remove program, configuration and state
  swarm.cluster.swarm_files:
    files:
      - {path: /etc/systemd/system/swarm-agent.service, state: absent}
      - {path: /etc/systemd/system/swarm-agent-net.service, state: absent}
      - {path: /etc/systemd/system/swarm-agent-wireguard.service, state: absent}
      - {path: /etc/systemd/system/docker.socket.d/swarm-agent.conf, state: absent}
      - {path: /etc/tmpfiles.d/swarm-agent.conf, state: absent}
      - {path: /etc/needrestart/conf.d/swarm-agent.conf, state: absent}
      - {path: /etc/needrestart/conf.d, state: not_empty}
      - {path: /etc/needrestart, state: not_empty}
      - {path: /etc/swarm-agent, state: absent}
      - {path: /opt/swarm-agent, state: absent}
      - {path: /usr/local/bin/swarmctl, state: absent}
      - {path: /run/swarm-agent, state: absent}
      - {path: /run/wireguard/swarm-wg.sock, state: absent}
      - {path: /run/wireguard, state: not_empty}
      - {path: /var/lib/swarm-agent, state: absent}
      - path: "/root/.docker/contexts/meta/{{ 'swarm' | ansible.builtin.hash('sha256') }}"
        state: absent
      - path: "/root/.docker/contexts/meta/{{ 'engine' | ansible.builtin.hash('sha256') }}"
        state: absent
      - {path: /root/.docker/contexts/meta, state: not_empty}
      - {path: /root/.docker/contexts, state: not_empty}
      - {path: /root/.docker, state: not_empty}
      - {path: /etc/systemd/system/docker.socket.d, state: not_empty}
      # The engine would keep calling a plugin whose socket exists.
      - {path: /run/docker/plugins/swarm.sock, state: absent}

- name: Move the engine's socket back to its usual path
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: socket.yml
  vars:
    swarm_agent_socket: own
  when: ansible_facts.cluster_host.engine.socket == '/run/docker-engine.sock'

- name: Remove what is left at its former path
  swarm.cluster.swarm_files:
    files:
      - {path: /run/docker-engine.sock, state: absent}
  when: ansible_facts.cluster_host.engine.aside

- name: Reload systemd's units
  ansible.builtin.systemd_service:
    daemon_reload: true

- name: Remove the docker command's default host
  ansible.builtin.lineinfile:
    path: /etc/environment
    regexp: ^DOCKER_HOST=unix:///run/swarm-agent/docker\.sock$
    state: absent

# From Engine 27 on, a reload blanks the address pools. Without live-restore, a restart stops all containers.
- name: Repair the engine after its reload
  when: "'live-restore' in cluster_settings.ours"
  block:
    - name: Gather facts about the reloaded engine
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Restart the engine if it has lost its address pools and runs no container
      swarm.cluster.swarm_unit:
        units: [docker.service]
        state: restarted
      when:
        - ansible_facts.cluster_host.engine.pools_lost | default(false)
        - ansible_facts.cluster_host.engine.running == 0

    - name: Show that the engine needs a restart
      ansible.builtin.debug:
        msg: >-
          Restart the engine on {{ inventory_hostname }} when its containers may stop. Until then it reports
          invalid address pools, and docker info fails with CLI 29
      when:
        - ansible_facts.cluster_host.engine.pools_lost | default(false)
        - ansible_facts.cluster_host.engine.running > 0

# Ansible transfers modules to these directories. A raw command does not need them; directories that are not empty stay.
- name: Remove Ansible's own empty directories
  ansible.builtin.raw: rmdir ~/.ansible/tmp ~/.ansible 2>/dev/null || true
  changed_when: false
