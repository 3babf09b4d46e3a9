---
- name: Check that the host belongs to this swarm
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is node {{ ansible_facts.cluster_host.swarm.node_id }} of a swarm, but {{ swarm_manager_seed }} does not
      list that node: the host is a member of another swarm, or was removed from this one. Compare `docker info` on it with
      `docker node ls` on {{ swarm_manager_seed }}. If it belongs to another swarm, give it an inventory of its own. To join this one, it
      has to leave first, which ends all its tasks and, on the last manager of a swarm, destroys that swarm
      (ansible-playbook swarm.cluster.reset --limit {{ inventory_hostname | quote }})
  when:
    - swarm_manager_seed != ''
    - ansible_facts.cluster_host.swarm.state == 'active'
    - ansible_facts.cluster_host.swarm.node_id not in swarm_manager_swarm.nodes | map(attribute='ID')
