---
# Program, configuration and units. The running agent is not restarted.
- name: Install the agent's Python
  swarm.cluster.swarm_packages:
    commands: "{{ {swarm_agent_package: [swarm_agent_package]} }}"
    folder: "{{ swarm_engine_packages_dir | default('', true) or omit }}"
  vars:
    swarm_agent_package: "{{ ansible_facts.cluster_host.agent_python.package }}"
  when: swarm_agent_due.python_package

- name: Install the program
  swarm.cluster.swarm_program:
    source: "{{ swarm_agent_found }}"
    pin: "{{ swarm_agent_version }}"
    python: "{{ swarm_agent_python }}"
    wheels: "{{ swarm_agent_wheels or omit }}"
    index: "{{ swarm_agent_used_index }}"
    directory: "{{ swarm_agent_directory }}"
    files: "{{ swarm_agent_own_files }}"
  register: swarm_agent_program

- name: Set up optional features
  ansible.builtin.import_tasks: extras.yml

- name: Write the configuration and unit files
  swarm.cluster.swarm_files:
    files: "{{ swarm_agent_files }}"
  register: swarm_agent_written

# The file keeps its permissions and is not shown, because it may hold passwords.
- name: Configure DOCKER_HOST # noqa: risky-file-permissions
  ansible.builtin.lineinfile:
    path: /etc/environment
    line: "{{ swarm_agent_environment_line }}"
    state: "{{ swarm_agent_sets_environment | ternary('present', 'absent') }}"
    create: true
  diff: false

# Agents restart one at a time, and one that loses its engine for long loses its tasks. So both paths must work.
- name: Link the engine's future socket to its present one
  swarm.cluster.swarm_files:
    files:
      - path: "{{ swarm_agent_engine }}"
        state: link
        target: "{{ ansible_facts.cluster_host.engine.socket }}"
  when:
    - swarm_agent_due.socket_move
    - ansible_facts.cluster_host.engine.answers or ansible_check_mode
