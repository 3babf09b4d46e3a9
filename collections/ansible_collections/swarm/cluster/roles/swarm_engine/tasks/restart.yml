---
- name: Silence notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the engine
  when: not swarm_engine_plan.is_unused

# If the host has containers, live-restore is in force since the reload, so they keep running.
- name: Restart the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: restarted
    engine_record: "{{ swarm_engine_record }}"

- name: End the silence of notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the engine
    swarm_agent_silence_ends: true
  when: not swarm_engine_plan.is_unused
