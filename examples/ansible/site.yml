---
- name: Converge the hosts and the workloads
  ansible.builtin.import_playbook: swarm.cluster.site
