---
# The swarm's own settings. swarm_manager_has_settings must list each variable that a task here depends on.
- name: Declare the receivers of notifications
  swarm.cluster.swarm_settings:
    notification_urls: "{{ swarm_notification_urls | default(omit) }}"
    notification_heartbeat_url: "{{ swarm_notification_heartbeat_url | default(omit) }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_notification_urls is defined or swarm_notification_heartbeat_url is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first

# Policies come first, because a deployer without one causes a warning. A refused policy must not delay a revocation.
- name: Declare the stack policies and the identities
  block:
    - name: Declare the stack policies
      swarm.cluster.swarm_settings:
        stack_policies: "{{ swarm_stack_policies }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      when:
        - swarm_stack_policies is defined
        - swarm_manager_seed != ''
        - inventory_hostname == ansible_play_hosts | first
  always:
    - name: Declare the identities
      swarm.cluster.swarm_identity:
        identities: "{{ swarm_identities }}"
      delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
      when:
        - swarm_identities is defined
        - swarm_manager_seed != ''
        - inventory_hostname == ansible_play_hosts | first

# Before the ACME account, because the CA's requests may come through a front.
- name: Declare the trusted fronts
  swarm.cluster.swarm_settings:
    trusted_fronts: "{{ swarm_trusted_fronts | default(omit) }}"
    trusted_fronts_proxy_protocol: "{{ swarm_trusted_fronts_proxy_protocol | default(omit) }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_trusted_fronts is defined or swarm_trusted_fronts_proxy_protocol is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first

- name: Declare the ACME account
  swarm.cluster.swarm_settings:
    acme:
      directory: "{{ swarm_acme_directory }}"
      agree_to_terms: "{{ swarm_acme_agree_to_terms | default(false) | bool }}"
      email: "{{ swarm_acme_email | default(omit) }}"
      ca_cert: "{{ swarm_acme_ca_cert | default(omit) }}"
      eab_key_id: "{{ swarm_acme_eab_key_id | default(omit) }}"
      eab_hmac_key: "{{ swarm_acme_eab_hmac_key | default(omit) }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_acme_directory is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first

- name: Install skopeo
  swarm.cluster.swarm_packages:
    commands: "{{ ansible_facts.cluster_host.platform.images | combine(ansible_facts.cluster_host.platform.certificates) }}"
    folder: "{{ swarm_engine_packages_dir | default('', true) or omit }}"
  when: swarm_keep_images | default(false) | bool

- name: Declare whether managers keep copies of images
  swarm.cluster.swarm_settings:
    keep_images: "{{ swarm_keep_images | bool }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_keep_images is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first

- name: Declare the defaults of new stacks and services
  swarm.cluster.swarm_settings:
    defaults: "{{ swarm_defaults }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_defaults is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first

- name: Declare the backup targets
  swarm.cluster.swarm_settings:
    backup_targets: "{{ swarm_backup_targets }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when:
    - swarm_backup_targets is defined
    - swarm_manager_seed != ''
    - inventory_hostname == ansible_play_hosts | first
