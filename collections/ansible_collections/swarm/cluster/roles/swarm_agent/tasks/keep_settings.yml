---
# For swarm_keep_settings: gives each variable that the inventory does not define the host's present value.
- name: Read the host's settings
  swarm.cluster.swarm_installed_info:
    ignore: >-
      {{ (swarm_agent_guest_variables if cluster_playbook | default('') == 'migrate' else [])
         + (['swarm_engine_version'] if swarm_engine_repository | default('') == 'distribution' else []) }}
  vars:
    # migrate.yml begins and ends guest mode.
    swarm_agent_guest_variables: [swarm_engine_guest, swarm_agent_socket]
  register: swarm_agent_installed

# Unlike set_fact, this does not override the variables of a play. Ansible runs it once for all hosts.
- name: Keep the settings that the inventory does not define
  ansible.builtin.add_host:
    name: "{{ swarm_agent_host }}"
    swarm_agent_api_addr: "{{ swarm_agent_kept.swarm_agent_api_addr | default(omit) }}"
    swarm_agent_feature_level: "{{ swarm_agent_kept.swarm_agent_feature_level | default(omit) }}"
    swarm_agent_forward_ipv6: "{{ swarm_agent_kept.swarm_agent_forward_ipv6 | default(omit) }}"
    swarm_agent_generic_resources: "{{ swarm_agent_kept.swarm_agent_generic_resources | default(omit) }}"
    swarm_agent_image_cleanup_threshold: "{{ swarm_agent_kept.swarm_agent_image_cleanup_threshold | default(omit) }}"
    swarm_agent_join_port: "{{ swarm_agent_kept.swarm_agent_join_port | default(omit) }}"
    swarm_agent_log_format: "{{ swarm_agent_kept.swarm_agent_log_format | default(omit) }}"
    swarm_agent_log_level: "{{ swarm_agent_kept.swarm_agent_log_level | default(omit) }}"
    swarm_agent_metrics_addr: "{{ swarm_agent_kept.swarm_agent_metrics_addr | default(omit) }}"
    swarm_agent_obey_firewall: "{{ swarm_agent_kept.swarm_agent_obey_firewall | default(omit) }}"
    swarm_agent_raft_port: "{{ swarm_agent_kept.swarm_agent_raft_port | default(omit) }}"
    swarm_agent_rpc_port: "{{ swarm_agent_kept.swarm_agent_rpc_port | default(omit) }}"
    swarm_agent_selinux_policy: "{{ swarm_agent_kept.swarm_agent_selinux_policy | default(omit) }}"
    swarm_agent_skip_entries: "{{ swarm_agent_kept.swarm_agent_skip_entries | default(omit) }}"
    swarm_agent_socket: "{{ swarm_agent_kept.swarm_agent_socket | default(omit) }}"
    swarm_agent_ssh_account: "{{ swarm_agent_kept.swarm_agent_ssh_account | default(omit) }}"
    swarm_agent_timing: "{{ swarm_agent_kept.swarm_agent_timing | default(omit) }}"
    swarm_agent_volume_pool_device: "{{ swarm_agent_kept.swarm_agent_volume_pool_device | default(omit) }}"
    swarm_agent_volume_pool_size: "{{ swarm_agent_kept.swarm_agent_volume_pool_size | default(omit) }}"
    swarm_agent_volume_port: "{{ swarm_agent_kept.swarm_agent_volume_port | default(omit) }}"
    swarm_agent_volumes: "{{ swarm_agent_kept.swarm_agent_volumes | default(omit) }}"
    swarm_agent_wireguard_port: "{{ swarm_agent_kept.swarm_agent_wireguard_port | default(omit) }}"
    swarm_engine_guest: "{{ swarm_agent_kept.swarm_engine_guest | default(omit) }}"
    swarm_engine_repository_key_sha256: "{{ swarm_agent_kept.swarm_engine_repository_key_sha256 | default(omit) }}"
    swarm_engine_repository_url: "{{ swarm_agent_kept.swarm_engine_repository_url | default(omit) }}"
    swarm_engine_settings: "{{ swarm_agent_kept.swarm_engine_settings | default(omit) }}"
    swarm_engine_socket: "{{ swarm_agent_kept.swarm_engine_socket | default(omit) }}"
    swarm_engine_version: "{{ swarm_agent_kept.swarm_engine_version | default(omit) }}"
    swarm_source_guard: "{{ swarm_agent_kept.swarm_source_guard | default(omit) }}"
  vars:
    swarm_agent_kept: "{{ hostvars[swarm_agent_host].swarm_agent_installed.variables | default({}) }}"
  loop: "{{ ansible_play_batch }}"
  loop_control:
    loop_var: swarm_agent_host
  changed_when: false
  no_log: true  # the engine's settings may have a proxy's password
