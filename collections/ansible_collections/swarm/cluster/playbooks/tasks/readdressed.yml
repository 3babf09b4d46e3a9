---
# Waits until swarm_manager_seed lists this host as ready at cluster_chosen, instead of cluster_former.
# A worker's record has only its data path address, which stays if it is another one than it advertises.
- name: Check the node's record
  vars:
    cluster_attempts: 60
    cluster_listed_node: >-
      {{ cluster_listing.nodes | default([]) | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id)
         | first | default({}) }}
    cluster_listed_address: >-
      {{ cluster_listed_node.ManagerStatus.Addr | default(cluster_listed_node.Status.Addr) | default('no address')
         | regex_replace(':[0-9]+$', '') }}
    cluster_accepted: >-
      {{ [cluster_chosen] if cluster_listed_node.ManagerStatus is defined
         else ansible_facts.cluster_host.addresses.values() | flatten | difference([cluster_former])
              + [swarm_data_path_addr | default('')] }}
    cluster_is_recorded: "{{ cluster_listed_node.Status.State | default('') == 'ready' and cluster_listed_address in cluster_accepted }}"
  block:
    - name: Fail if no manager responds
      ansible.builtin.fail:
        msg: no manager responds, so the new address of {{ inventory_hostname }} cannot be checked
      when: swarm_manager_seed == ''

    - name: Wait until the record has the new address
      swarm.cluster.swarm_info:
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      register: cluster_listing
      until: cluster_is_recorded or cluster_listing.attempts >= cluster_attempts | int
      retries: "{{ cluster_attempts }}"
      delay: 1
      failed_when: false  # the next task fails with the cause

    - name: Fail if the record lacks the new address
      ansible.builtin.fail:
        msg: >-
          {{ swarm_manager_seed }} lists {{ inventory_hostname }} as {{ cluster_listed_node.Status.State | default('missing') }}
          with {{ cluster_listed_address }}, instead of ready with {{ cluster_chosen }}. See journalctl -u swarm-agent on
          {{ inventory_hostname }}, and swarmctl doctor. {{ cluster_listing.msg | default(cluster_listing.reason) | default('') }}
      when: not cluster_is_recorded
