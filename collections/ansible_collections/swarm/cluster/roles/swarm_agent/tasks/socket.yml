---
# Moves the engine's socket away from its usual path, or back. live-restore is in force, so containers keep running.
# systemd replaces a link that it finds at the new path.

# The service is bound to its socket's unit and restarts with it.
- name: Restart the engine's socket
  swarm.cluster.swarm_unit:
    units: [docker.socket]
    state: restarted
  throttle: 1

- name: Start the engine again
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: started
  # After the socket's restart, the engine may be stopped or running already, which cannot be known in advance.
  when: not ansible_check_mode
  changed_when: false
