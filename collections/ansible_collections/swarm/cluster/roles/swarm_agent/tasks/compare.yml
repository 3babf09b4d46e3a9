---
# For site.yml's plan, with the engine's variables loaded. It changes nothing.
- name: Gather the facts, and check the requirements
  ansible.builtin.import_tasks: facts.yml

- name: Compare the host with the inventory
  swarm.cluster.swarm_host_plan:
    program:
      source: "{{ swarm_agent_found }}"
      python: "{{ swarm_agent_python }}"
      index: "{{ swarm_agent_used_index }}"
      directory: "{{ swarm_agent_directory }}"
    steps: "{{ swarm_engine_steps + swarm_agent_steps + [swarm_agent_socket_step] if swarm_agent_is_member else [] }}"
    due: "{{ swarm_engine_due | combine(swarm_agent_due) if swarm_agent_is_member else {} }}"
    proxy_steps: "{{ swarm_agent_proxy_steps if swarm_agent_is_proxy else [] }}"
    proxy_due: "{{ swarm_agent_proxy_due if swarm_agent_is_proxy else {} }}"
    wishes:
      objections: "{{ swarm_engine_objections | combine(swarm_agent_objections) }}"
      extras:
        engine: "{{ swarm_engine_check_repository }}"
        agent: "{{ swarm_agent_extras.values() is any }}"
      opens_ports: "{{ swarm_agent_open_ports | bool }}"
      tests: "{{ swarm_agent_smoke_test | bool }}"
      node:
        availability: "{{ swarm_node_availability | default(omit) }}"
        labels: "{{ swarm_node_labels | default(omit) }}"
        keep_labels: "{{ swarm_manager_kept_labels }}"
  vars:
    swarm_agent_starts: true
    swarm_agent_is_member: "{{ ansible_facts.cluster_host.swarm.state == 'active' and ansible_facts.cluster_host.engine.answers }}"
    swarm_agent_socket_step:
      swarm_files: {files: "{{ swarm_agent_socket_files }}"}
  register: cluster_host_plan  # noqa: var-naming[no-role-prefix]
