---
# Applies only a renewal. Any other certificate may be one that rotate_ca.yml has replaced on purpose.
- name: Read the swarm's root CA
  swarm.cluster.swarm_info:
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  register: swarm_manager_trust

- name: Apply the inventory's root CA
  vars:
    swarm_manager_root: "{{ swarm_manager_trust.root_ca }}"
    swarm_manager_relation: "{{ swarm_signing_ca_cert | swarm.cluster.swarm_compare_root(swarm_manager_root.certificate) }}"
    swarm_manager_renews: >-
      {{ swarm_manager_relation == 'renewed' and not swarm_manager_root.rotating and not swarm_manager_root.external }}
  block:
    - name: Renew the root CA
      swarm.cluster.swarm_settings:
        signing_ca_cert: "{{ swarm_signing_ca_cert }}"
        signing_ca_key: "{{ swarm_signing_ca_key | default(omit) }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      register: swarm_manager_renewed
      when: swarm_manager_renews | bool

    - name: Report a root CA that is not applied
      ansible.builtin.debug:
        msg: >-
          swarm_signing_ca_cert is not the swarm's root CA, which stays as it is. This playbook applies only a later certificate
          for the same key, and none during a rotation or with external CAs. Run swarm.cluster.rotate_ca, or correct the variable.
      when:
        - swarm_manager_relation != 'same'
        - not swarm_manager_renews | bool
