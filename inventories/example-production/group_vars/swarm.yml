---
ansible_user: admin
ansible_become: true

# All variables are optional; docs/reference/variables.md lists them.
swarm_engine_settings:
  log-driver: local

# Managers of a larger swarm run no tasks of their own:
# put `swarm_node_availability: drain` into group_vars/managers.yml
