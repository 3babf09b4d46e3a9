---
- name: Try the swarm
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    project: "{{ lookup('ansible.builtin.env', 'MOLECULE_PROJECT_DIRECTORY') }}"
  tasks:
    - name: Run the acceptance tests against the hosts
      ansible.builtin.command:
        argv:
          - "{{ ansible_playbook_python }}"
          - -m
          - pytest
          - --quiet
          - -rA
          - "{{ lookup('ansible.builtin.env', 'MOLECULE_SCENARIO_DIRECTORY') }}/tests"
        chdir: "{{ project }}"
      environment:
        # The caller's options come last, so that --maxfail overrides this.
        PYTEST_ADDOPTS: "--exitfirst {{ lookup('ansible.builtin.env', 'PYTEST_ADDOPTS') }}"
      register: tried
      changed_when: true

    - name: Show what was seen
      ansible.builtin.debug:
        var: tried.stdout_lines
