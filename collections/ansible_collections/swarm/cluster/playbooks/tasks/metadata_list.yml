---
- name: Store the services that keep the cloud's metadata service
  ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: metadata_list.yml}
