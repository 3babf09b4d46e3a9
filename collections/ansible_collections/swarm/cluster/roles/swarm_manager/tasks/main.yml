---
- name: Preflight
  ansible.builtin.import_tasks: preflight.yml

- name: Find the swarm
  ansible.builtin.import_tasks: find.yml

- name: Fail if a swarm may already exist
  ansible.builtin.fail:
    msg: >-
      no manager responds, but {{ (swarm_manager_unreached + swarm_manager_members) | join(', ') }}
      {{ 'cannot be reached' if swarm_manager_members | length == 0 else 'may be members of a swarm' }}:
      start the managers or remove them from the inventory; to create a new swarm anyway, set swarm_force_init to true
  vars:
    swarm_manager_members: >-
      {{ (swarm_manager_active + swarm_manager_failed + swarm_manager_stopped
          + q('swarm.cluster.swarm_hosts', 'managers', state='lost')) | unique }}
    # Managers whose agent is stopped or locked, and that have failed in this run or are outside it.
    swarm_manager_failed: >-
      {{ (q('swarm.cluster.swarm_hosts', 'managers') + q('swarm.cluster.swarm_hosts', 'managers', 'workers', state='absent'))
         | reject('in', ansible_play_hosts) | map('extract', hostvars) | swarm.cluster.swarm_inspected
         | selectattr('ansible_facts.cluster_host.stored.node_id') | map(attribute='inventory_hostname') }}
    swarm_manager_stopped: >-
      {{ swarm_manager_asked.results | default([]) | selectattr('member', 'defined') | selectattr('member') | map(attribute='item') }}
    swarm_manager_active: >-
      {{ q('swarm.cluster.swarm_hosts', 'managers', 'workers') | map('extract', hostvars) | swarm.cluster.swarm_inspected
         | selectattr('ansible_facts.cluster_host.swarm.state', 'equalto', 'active') | map(attribute='inventory_hostname') }}
  when:
    - swarm_manager_seed == ''
    - not ansible_check_mode
    - not swarm_force_init | default(false) | bool
    - not swarm_begin_without_all | default(false) | bool
    - (swarm_manager_unreached + swarm_manager_members) | length > 0

# site.yml has checked this before the installation, unless it could not inspect all managers.
- name: Check that a new swarm gets all its settings
  swarm.cluster.swarm_inventory:
    stage: creating
  run_once: true
  when:
    - swarm_manager_seed == ''
    - not ansible_check_mode

- name: Create a swarm
  swarm.cluster.swarm_member:
    advertise_addr: "{{ swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}"
    data_path_addr: "{{ swarm_data_path_addr | default(omit) }}"
    default_addr_pool: "{{ swarm_default_addr_pool | default(omit) }}"
    subnet_size: "{{ swarm_subnet_size | default(omit) }}"
    node_network: "{{ swarm_node_network | default(omit) }}"
    data_path_port: "{{ swarm_data_path_port | default(omit) }}"
    encrypt_networks: "{{ swarm_encrypt_networks | default(omit) }}"
    signing_ca_cert: "{{ swarm_signing_ca_cert | default(omit) }}"
    signing_ca_key: "{{ swarm_signing_ca_key | default(omit) }}"
  register: swarm_manager_begun
  when:
    - swarm_manager_seed == ''
    - inventory_hostname == swarm_manager_first
  vars:
    swarm_manager_first: "{{ ansible_play_hosts | first }}"

- name: Suggest the recommended defaults
  ansible.builtin.debug:
    msg: >-
      The new swarm has Docker Swarm's defaults: a database may restart on an empty volume, and logs do not rotate.
      Set swarm_defaults to recommended before you deploy anything; docs/stacks.md lists what that changes.
  when:
    - swarm_manager_begun is changed
    - swarm_defaults is not defined
    - cluster_playbook | default('site') == 'site'

- name: Find the new swarm
  ansible.builtin.include_tasks: begun.yml
  when:
    - swarm_manager_seed == ''
    - not ansible_check_mode

# One at a time, because each new manager changes the majority.
- name: Join the swarm
  swarm.cluster.swarm_member:
    advertise_addr: "{{ swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}"
    data_path_addr: "{{ swarm_data_path_addr | default(omit) }}"
    remote_addrs: "{{ swarm_manager_swarm.managers | default(['to be known then']) }}"
    join_token: "{{ swarm_manager_swarm.tokens.manager | default(omit) }}"
  register: swarm_manager_joined
  throttle: 1
  when: swarm_manager_begun is skipped

- name: Configure the node
  ansible.builtin.include_tasks: node.yml
  vars:
    swarm_manager_role: manager
    swarm_manager_node: "{{ swarm_manager_joined if swarm_manager_begun is skipped else swarm_manager_begun }}"

# The one that was asked so far may be about to become a worker.
- name: Record the host as a manager
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ inventory_hostname }}"
  when: not ansible_check_mode

- name: Declare the swarm's settings
  ansible.builtin.import_tasks: settings.yml
