---
- name: Fail if the pinned feature level cannot be kept
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} pins the feature level at {{ swarm_agent_feature_level }}, but this release raises a swarm
      to level 15 at least, which ends the way back to releases before 0.13. Set swarm_agent_feature_level to 15 to keep
      a downgrade to 0.13 possible, or to 0 for no pin, and run the playbook swarm.cluster.upgrade
  any_errors_fatal: true
  when: swarm_agent_objections.pin
