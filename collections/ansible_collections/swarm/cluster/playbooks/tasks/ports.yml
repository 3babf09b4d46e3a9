---
- name: Open the ports between the hosts, and probe those of new hosts
  ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: ports.yml}
  vars:
    swarm_agent_probe_relay: "{{ cluster_plan.relay }}"
