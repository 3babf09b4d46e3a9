---
# For a play with all hosts, after their facts. Changes nothing.
- name: Read the release of HAProxy
  ansible.builtin.command:
    argv: [/usr/sbin/haproxy, -v]
  timeout: 60
  check_mode: false
  changed_when: false
  failed_when: false
  register: swarm_agent_haproxy
  when: ansible_facts.cluster_host.proxy.installed

# These are the fields of ObservedHost. hostvars lack the role's defaults, so they show what the inventory states.
- name: Collect the host's facts and variables for the required actions
  ansible.builtin.set_fact:
    swarm_agent_observed:
      is_manager: "{{ inventory_hostname in q('swarm.cluster.swarm_hosts', 'managers') }}"
      firewalls: >-
        {{ swarm_agent_facts.firewall.active
           if swarm_agent_facts.firewall.is_bypassed | default(false) and swarm_agent_obey_firewall | bool else [] }}
      encrypts: "{{ none if swarm_encrypt_networks | default(none) is none else swarm_encrypt_networks | bool }}"
      states_source_guard: "{{ swarm_source_guard | default(none) is not none }}"
      feature_level: "{{ swarm_agent_feature_level | int }}"
      has_wheels: "{{ swarm_agent_wheels is truthy }}"
      implied: >-
        {{ swarm_agent_implied | dict2items | selectattr('value') | map(attribute='key')
           | reject('in', hostvars[inventory_hostname]) }}
      has_log_setting: >-
        {{ swarm_agent_facts.daemon_json.settings['log-driver'] | default('json-file') != 'json-file'
           or swarm_agent_facts.daemon_json.settings['log-opts']['max-size'] is defined }}
      haproxy: "{{ swarm_agent_haproxy.stdout_lines[0] | default('') }}"
  vars:
    swarm_agent_facts: "{{ ansible_facts.cluster_host }}"

- name: Find the required actions that concern this swarm
  swarm.cluster.swarm_upgrade_info:
    python: "{{ swarm_agent_directory }}/current/bin/python3"
    source: "{{ swarm_agent_found }}"
    hosts: "{{ dict(ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, 'swarm_agent_observed'))) }}"
  register: swarm_agent_preview
  vars:
    swarm_agent_inspected: "{{ ansible_play_hosts | map('extract', hostvars) | swarm.cluster.swarm_inspected }}"
    swarm_agent_active_managers: >-
      {{ swarm_agent_inspected | selectattr('ansible_facts.cluster_host.swarm.manager')
         | selectattr('ansible_facts.cluster_host.swarm.state', 'equalto', 'active') | map(attribute='inventory_hostname') }}
  when: inventory_hostname in swarm_agent_active_managers[:1]

- name: List the required actions that concern this swarm
  ansible.builtin.debug:
    msg: "{{ swarm_agent_preview.lines }}"
  when: swarm_agent_preview.lines | default([]) | length > 0
