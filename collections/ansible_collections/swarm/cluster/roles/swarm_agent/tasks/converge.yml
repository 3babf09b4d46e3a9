---
- name: Install the program and its files, and start them if nothing runs yet
  ansible.builtin.import_tasks: install.yml
  vars:
    swarm_agent_starts: "{{ not swarm_agent_is_running }}"

- name: Bring running services and the engine's socket up to date
  ansible.builtin.include_tasks: activate.yml
  when: swarm_agent_is_running or swarm_agent_due.socket_move or swarm_agent_socket_files | length > 0
