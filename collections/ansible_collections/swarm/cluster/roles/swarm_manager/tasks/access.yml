---
# Policies come first, because a deployer without one causes a warning. A refused policy must not delay a revocation.
- name: Declare the stack policies and the identities
  block:
    - name: Declare the stack policies
      swarm.cluster.swarm_settings:
        stack_policies: "{{ swarm_stack_policies }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      when: swarm_stack_policies is defined
  always:
    - name: Declare the identities
      swarm.cluster.swarm_identity:
        identities: "{{ swarm_identities }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      when: swarm_identities is defined
