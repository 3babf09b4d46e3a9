---
- name: Keep the host's settings
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: keep_settings.yml
  when: swarm_keep_settings | default(false) | bool and swarm_agent_installed is not defined

- name: Gather facts about the host
  swarm.cluster.swarm_host_info:
    checks: [engine]
    engine_socket: "{{ swarm_engine_socket or omit }}"
    commands: "{{ swarm_engine_required }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew }}"
    metrics_addr: "{{ swarm_agent_metrics_addr | default('127.0.0.1:9323') }}"
    engine_settings: "{{ swarm_engine_settings }}"
    guest: "{{ swarm_engine_guest | bool }}"
    pending: "{{ ['engine_upgrade'] if swarm_engine_upgrade | bool else [] }}"

- name: Check that the role can do its work
  ansible.builtin.include_tasks: checks.yml
  when: swarm_engine_objections.values() is any
