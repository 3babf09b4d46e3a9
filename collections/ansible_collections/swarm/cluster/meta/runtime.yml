---
requires_ansible: ">=2.19.0"
action_groups:
  cluster:
    - swarm_backup
    - swarm_config
    - swarm_config_info
    - swarm_doctor_info
    - swarm_exec
    - swarm_host_info
    - swarm_info
    - swarm_job
    - swarm_maintenance
    - swarm_member
    - swarm_network
    - swarm_network_info
    - swarm_node
    - swarm_prune
    - swarm_recover
    - swarm_secret
    - swarm_secret_info
    - swarm_service
    - swarm_service_info
    - swarm_settings
    - swarm_smoke_test
    - swarm_stack
    - swarm_stack_info
    - swarm_volume_info
