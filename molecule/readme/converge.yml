---
- name: Install the swarm
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  tasks:
    - name: Run the manual's commands in a clean environment
      ansible.builtin.command:
        argv: ["{{ ansible_playbook_python }}", -m, devtools.hosts.readme]
        chdir: "{{ lookup('ansible.builtin.env', 'MOLECULE_PROJECT_DIRECTORY') }}"
      changed_when: true
