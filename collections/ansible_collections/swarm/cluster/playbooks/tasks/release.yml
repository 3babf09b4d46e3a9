---
# For a play that takes one manager at a time. In a release, it ends at the first that works.

# Without a tag of its own, this also runs if the user has selected a tag of the import of site.yml.
- name: Skip the search if the whole playbook runs
  ansible.builtin.meta: end_play

- name: Skip the search if other parts run
  tags: [always]
  ansible.builtin.meta: end_play
  when: not lookup('swarm.cluster.swarm_site', 'selects_release')

- name: Inspect the manager
  tags: [workloads]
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

- name: End the search at a working manager
  tags: [workloads]
  ansible.builtin.meta: end_play
  when: lookup('swarm.cluster.swarm_site', 'release_manager') != ''
