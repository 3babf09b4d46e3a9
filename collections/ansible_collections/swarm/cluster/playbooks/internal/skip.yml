---
# Imported in place of a playbook that is not needed. A condition on the import would visit all its tasks.
- name: Leave the installation unchanged
  hosts: "!all"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
