---
# Uninstalls a host that reset.yml has drained and demoted.
- name: Leave the swarm
  swarm.cluster.swarm_member:
    state: absent
    force: true
  register: cluster_left
  when: ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive']

- name: Remove the node from the swarm
  swarm.cluster.swarm_node:
    node: "{{ item }}"
    state: absent
    force: true
  loop: "{{ cluster_own_nodes }}"
  delegate_to: "{{ cluster_manager or inventory_hostname }}"
  register: cluster_removed
  until: cluster_removed.cause | default('') != 'may_be_writing'
  retries: 30
  delay: 2
  when:
    - cluster_remaining | length > 0
    # In check mode a manager was not demoted, so its removal would be rejected.
    - >-
      not ansible_check_mode
      or item not in cluster_nodes | selectattr('ManagerStatus', 'defined') | map(attribute='ID')

- name: Stop the agent and its network plugin
  swarm.cluster.swarm_unit:
    units: [swarm-agent-shutdown.service, swarm-agent.service, swarm-agent-net.service, swarm-agent-wireguard.service]
    state: stopped
    enabled: false

- name: Remove the reverse proxy
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: proxy_remove.yml
  when: ansible_facts.cluster_host.proxy.installed

- name: Remove leftover task containers
  swarm.cluster.swarm_containers:
    engine_socket: "{{ ansible_facts.cluster_host.engine.socket }}"
    label: swarm-agent.cluster.id
  when:
    - ansible_facts.cluster_host.engine.answers
    # In check mode, the containers are still there that leaving would have removed.
    - not ansible_check_mode or cluster_left is not changed

- name: Close the ports that site.yml has opened
  swarm.cluster.swarm_firewall:
    state: absent

- name: Remove the rules for forwarded packets
  swarm.cluster.swarm_files:
    files:
      - {path: /etc/swarm-agent/forwarding.nft, state: absent}
  register: cluster_forwarding

# Adding the table first lets its deletion succeed if it is absent.
- name: Stop dropping forwarded packets
  ansible.builtin.command:
    argv: [nft, add table inet swarm_forwarding; delete table inet swarm_forwarding]
  timeout: 60
  changed_when: true
  when: cluster_forwarding is changed  # noqa: no-handler

- name: Remove the volume pool if it is empty
  swarm.cluster.swarm_volume_pool:
    state: absent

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

# This restarts the engine too, so live-restore must still be in force.
- name: Give the engine its usual socket
  when: ansible_facts.cluster_host.engine.socket == '/run/docker-engine.sock'
  block:
    - name: Remove the files that move the engine's socket
      swarm.cluster.swarm_files:
        files:
          - {path: /etc/tmpfiles.d/swarm-agent.conf, state: absent}
          - {path: /etc/systemd/system/docker.socket.d/swarm-agent.conf, state: absent}

    - name: Restore the default Docker socket
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: socket.yml
      vars:
        swarm_agent_socket: own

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

- name: Unpin the engine's release
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_engine
    tasks_from: unpin.yml
  when: ansible_facts.cluster_host.platform.has_repository

- name: Remove the SSH account of identities
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: ssh_account.yml
  vars:
    swarm_agent_ssh_account: ""
  when: ansible_facts.cluster_host.ssh_accounts | length > 0

- name: Remove the agent's files and state
  swarm.cluster.swarm_files:
    files:
      - {path: /etc/systemd/system/swarm-agent.service, state: absent}
      - {path: /etc/systemd/system/swarm-agent-net.service, state: absent}
      - {path: /etc/systemd/system/swarm-agent-wireguard.service, state: absent}
      - {path: /etc/systemd/system/swarm-agent-shutdown.service, state: absent}
      - {path: /etc/systemd/system/docker.socket.d/swarm-agent.conf, state: absent}
      - {path: /etc/systemd/system/docker-.scope.d/swarm-agent.conf, state: absent}
      - {path: /etc/systemd/system/docker-.scope.d, state: not_empty}
      - {path: /etc/systemd/system/docker.service.d/swarm-agent.conf, state: absent}
      - {path: /etc/systemd/system/docker.service.d, state: not_empty}
      - {path: /etc/tmpfiles.d/swarm-agent.conf, state: absent}
      - {path: /etc/needrestart/conf.d/swarm-agent.conf, state: absent}
      - {path: /etc/needrestart/conf.d, state: not_empty}
      - {path: /etc/needrestart, state: not_empty}
      - {path: /etc/swarm-agent, state: absent}
      # The directory may also be the user's clone of this project, with an inventory and backups.
      - {path: "/opt/swarm-agent/[0-9]*.*+*", state: absent}
      - {path: /opt/swarm-agent/.swarm-*, state: absent}
      - {path: /opt/swarm-agent/current, state: absent}
      - {path: /opt/swarm-agent/current.new, state: absent}
      - {path: /opt/swarm-agent/last-good.json, state: absent}
      - {path: /opt/swarm-agent/swarm_agent.cil, state: absent}
      - {path: /opt/swarm-agent, state: not_empty}
      - {path: /usr/local/bin/swarmctl, state: absent, marker: /opt/swarm-agent/}
      - {path: /run/swarm-agent, state: absent}
      - {path: /run/wireguard/swarm-wg.sock, state: absent}
      - {path: /run/wireguard, state: not_empty}
      - {path: /var/lib/swarm-agent, state: absent}
      - path: "/root/.docker/contexts/meta/{{ 'swarm' | ansible.builtin.hash('sha256') }}/meta.json"
        state: absent
        marker: the swarm that this host is a member of
      - path: "/root/.docker/contexts/meta/{{ 'swarm' | ansible.builtin.hash('sha256') }}"
        state: not_empty
      - path: "/root/.docker/contexts/meta/{{ 'engine' | ansible.builtin.hash('sha256') }}/meta.json"
        state: absent
        marker: this host's own Docker Engine
      - path: "/root/.docker/contexts/meta/{{ 'engine' | ansible.builtin.hash('sha256') }}"
        state: not_empty
      - {path: /root/.docker/contexts/meta, state: not_empty}
      - {path: /root/.docker/contexts, state: not_empty}
      - {path: /root/.docker, state: not_empty}
      - {path: /etc/systemd/system/docker.socket.d, state: not_empty}
      # The engine would keep calling a plugin whose socket exists.
      - {path: /run/docker/plugins/swarm.sock, state: absent}

# After the files and processes that have its types.
- name: Remove the SELinux module
  when: ansible_facts.cluster_host.selinux and swarm_agent_selinux_policy | default(true) | bool
  block:
    - name: List the SELinux modules
      ansible.builtin.command: semodule --list-modules
      timeout: 900
      register: cluster_modules
      check_mode: false
      changed_when: false

    - name: Unload the agent's module
      ansible.builtin.command: semodule --remove=swarm_agent
      timeout: 900
      when: "'swarm_agent' in cluster_modules.stdout.split()"
      changed_when: true

- name: Remove the stale engine socket
  swarm.cluster.swarm_files:
    files:
      - {path: /run/docker-engine.sock, state: absent}
  when: ansible_facts.cluster_host.engine.aside

- name: Reload systemd
  ansible.builtin.systemd_service:
    daemon_reload: true

- name: Remove DOCKER_HOST from /etc/environment
  ansible.builtin.lineinfile:
    path: /etc/environment
    regexp: ^DOCKER_HOST=unix:///run/swarm-agent/docker\.sock$
    state: absent
  diff: false  # the other lines may hold passwords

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

    - name: Warn that the engine needs a restart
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
  timeout: 300
  changed_when: false
