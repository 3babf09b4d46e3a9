---
# The roles' checks, on all hosts at once and before any change.
- name: Check that the variables suit the host
  ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: conflicts.yml}

- name: Check the pin of the feature level
  ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: pin.yml}

- name: Check that the host belongs to this swarm
  ansible.builtin.import_role: {name: swarm.cluster.swarm_manager, tasks_from: belongs.yml}
  when: "'membership' in cluster_variable_check.parts"

- name: Check that the engine can be converged
  ansible.builtin.import_role: {name: swarm.cluster.swarm_engine, tasks_from: checks.yml}
  when: "'engine' in cluster_variable_check.parts"

- name: Check what new agents would take from the services
  when:
    - "'agent' in cluster_variable_check.parts"
    - cluster_plan.converging + cluster_plan.postponed != []
  block:
    - name: Check that no service loses the cloud's metadata service
      ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: metadata.yml}

    - name: Check that no reachable port closes
      ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: firewall.yml}
