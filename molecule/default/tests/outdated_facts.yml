---
- name: Set the fact cache back to the time before the swarm existed
  hosts: managers:workers
  gather_facts: false
  tasks:
    # This fails if the scenario has no fact cache.
    - name: Cache the host as being in no swarm
      ansible.builtin.set_fact:
        cacheable: true
        cluster_host: >-
          {{ ansible_facts.cluster_host
             | combine({'swarm': {'state': 'inactive', 'manager': false, 'node_id': ''}, 'stored': {'node_id': ''}}) }}
