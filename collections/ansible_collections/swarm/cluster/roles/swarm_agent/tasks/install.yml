---
# A running agent is not restarted.
- name: Install Python and the optional features
  ansible.builtin.include_tasks: prepare.yml
  when: swarm_agent_checks_again | default(false) or swarm_agent_due.python_package or swarm_agent_extras.values() is any

# Each version gets a virtual environment in /opt/swarm-agent, and the link "current" selects this one.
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

# Writes /etc/swarm-agent/agent.toml, the systemd units, the link /usr/local/bin/swarmctl, root's docker contexts and
# DOCKER_HOST in /etc/environment. The steps and the files are at the top of vars/main.yml.
- name: Write the configuration and the units, and start a new agent
  swarm.cluster.swarm_converge:
    steps: "{{ swarm_agent_steps }}"
  register: swarm_agent_written
