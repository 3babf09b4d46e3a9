---
# Frees disk space on all hosts: removes stopped containers, and images that no container uses. Volumes stay.
- name: Prune containers and images
  hosts: managers:workers
  gather_facts: false
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: prune
      run_once: true

    - name: Remove stopped containers and unused images
      swarm.cluster.swarm_prune:
        containers: true
        images: unused
