---
# Sets swarm_engine_outdated: whether there are newer packages of the engine, or it runs an older program than is installed. Changes
# nothing but the host's package lists.
- name: Check for engine updates
  swarm.cluster.swarm_packages:
    commands: {}
    latest: "{{ [] if swarm_engine_guest | bool else swarm_engine_packages }}"
    folder: "{{ swarm_engine_packages_dir or omit }}"
  check_mode: true
  register: swarm_engine_compared
  changed_when: false

- name: Record whether the engine is outdated
  ansible.builtin.set_fact:
    swarm_engine_outdated: >-
      {{ swarm_engine_compared.packages | length > 0
         or (not swarm_engine_guest | bool
             and (ansible_facts.cluster_host.engine.unit.process or {}).outdated | default(false)) }}
