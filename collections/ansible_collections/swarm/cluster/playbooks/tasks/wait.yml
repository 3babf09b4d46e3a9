---
# Waits until a host is back in its swarm as the node that it was (cluster_node), after find.yml.
- name: Wait for the node to reconnect
  swarm.cluster.swarm_info:
  register: cluster_back
  # A manager also has to list itself as ready. Without a leader, the module fails and returns no state.
  until: >-
    cluster_back.state | default('pending') != 'pending'
    and cluster_back.nodes | selectattr('ID', 'equalto', cluster_node.ID)
        | rejectattr('Status.State', 'equalto', 'ready') | length == 0
  retries: "{{ cluster_timeout | default(600) | int // 2 + 1 }}"
  delay: 2

- name: Unlock the manager
  ansible.builtin.import_tasks: unlock.yml
  vars:
    cluster_state: "{{ cluster_back.state }}"

- name: Fail if the node did not reconnect
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} did not reconnect as node {{ cluster_node.ID }}: its state is
      {{ cluster_back.state }}. {{ cluster_advice[cluster_back.state] | default('See docker info on it') }}
  vars:
    cluster_advice:
      absent: See systemctl status swarm-agent on it
      inactive: Run swarm.cluster.site to let it join again
      locked: On it, run docker -H unix:///run/swarm-agent/docker.sock swarm unlock. Then run the playbook again
  when:
    - cluster_unlocked is skipped
    - cluster_back.state != 'active' or cluster_back.node_id != cluster_node.ID
