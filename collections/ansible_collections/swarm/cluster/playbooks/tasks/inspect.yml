---
# Changes nothing, and no host can fail the run.
- name: Inspect the host
  swarm.cluster.swarm_host_info:
    checks: [engine]
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
    # With swarm_keep_settings, the inventory does not state the mode.
    guest: "{{ swarm_engine_guest | default(false) | bool or swarm_keep_settings | default(false) | bool }}"
    timeout: 20
  # For a host that hangs. The module waits up to 60 s for an agent that is starting.
  timeout: 90
  register: cluster_inspection
  ignore_unreachable: true
  ignore_errors: true
