---
# Policies come first, because a deployer without one causes a warning. A refused policy must not delay a revocation.
- name: Declare the stack policies and the identities
  block:
    - name: Declare the stack policies
      swarm.cluster.swarm_settings:
        stack_policies: "{{ swarm_stack_policies }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      register: swarm_manager_policies_set
      when: swarm_stack_policies is defined
  always:
    - name: Declare the identities
      swarm.cluster.swarm_identity:
        # Deleting the last entry leaves the variable without a value.
        identities: "{{ {} if swarm_identities is none else swarm_identities }}"
        owner: "{{ swarm_workloads_owner | default('inventory') }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      register: swarm_manager_identities_set
      when: swarm_identities is defined
