---
# After the host's facts: checks what the controller supplies.
- name: Validate the agent's variables
  ansible.builtin.validate_argument_spec:
    argument_spec: "{{ (swarm_agent_specs | from_yaml).argument_specs.main.options }}"
  vars:
    swarm_agent_specs: "{{ lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') }}"

- name: Check the pin of the feature level
  ansible.builtin.import_tasks: pin.yml

- name: Check the agent's source
  swarm.cluster.swarm_program:
    source: "{{ swarm_agent_found }}"
    index: "{{ swarm_agent_used_index }}"
    source_only: true
  when: not ansible_facts.cluster_host.units['swarm-agent.service'].there
