---
# Frees disk space on all hosts: removes stopped containers, and images that no container uses. Volumes stay.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: prune

- name: Prune containers and images
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Remove stopped containers and unused images
      swarm.cluster.swarm_prune:
        containers: true
        images: unused
        timeout: 3600  # the engine responds only when it has removed everything
