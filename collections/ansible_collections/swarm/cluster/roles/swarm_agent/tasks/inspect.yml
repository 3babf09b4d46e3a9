---
# For site.yml: requirements.yml, or only its facts on a host that uses none of the options that it checks.
- name: Check the requirements
  ansible.builtin.include_tasks: "{{ 'requirements.yml' if swarm_agent_has_options else 'facts.yml' }}"
  vars:
    swarm_agent_has_options: >-
      {{ swarm_keep_settings | default(false) | bool or swarm_engine_guest | default(false) | bool
         or swarm_agent_has_pool or swarm_agent_api_certificates != '' or swarm_agent_socket == 'replace' }}
