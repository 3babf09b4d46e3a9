---
# Gives a host that empty.yml has emptied its former availability, after wait.yml.
- name: Give it tasks again, if it had any
  swarm.cluster.swarm_node:
    node: "{{ cluster_node.ID }}"
    availability: >-
      {{ cluster_emptied.node.Spec.Labels['swarm-agent.before-maintenance'] | default(cluster_node.Spec.Availability) }}
    labels: "{{ cluster_node.Spec.Labels | dict2items | rejectattr('key', 'equalto', 'swarm-agent.before-maintenance') | items2dict }}"
    labels_mode: replace
  delegate_to: "{{ inventory_hostname if cluster_node.ManagerStatus is defined else swarm_manager_seed }}"
