---
# Kernel features can be probed only once the engine's role has installed ip and nft.
- name: Run the preflight checks again, because the engine has changed
  ansible.builtin.include_tasks: preflight.yml
  when: swarm_agent_checks_again | default(false)

- name: Install the agent's Python
  swarm.cluster.swarm_packages:
    commands: "{{ {swarm_agent_package: [swarm_agent_package]} }}"
    folder: "{{ swarm_engine_packages_dir | default('', true) or omit }}"
  vars:
    swarm_agent_package: "{{ ansible_facts.cluster_host.agent_python.package }}"
  when: swarm_agent_due.python_package

- name: Set up optional features
  ansible.builtin.include_tasks: "{{ swarm_agent_extra }}.yml"
  loop: "{{ swarm_agent_extras | dict2items | selectattr('value') | map(attribute='key') }}"
  loop_control:
    loop_var: swarm_agent_extra
