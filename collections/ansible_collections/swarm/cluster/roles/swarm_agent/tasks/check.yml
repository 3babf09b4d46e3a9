---
# For playbooks: refuses invalid variables and an unfit host before any role has changed it.
- name: Check the requirements
  ansible.builtin.import_tasks: requirements.yml

- name: Check the agent's variables and source
  ansible.builtin.import_tasks: inputs.yml
