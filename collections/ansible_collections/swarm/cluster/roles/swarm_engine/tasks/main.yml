---
- name: Run preflight checks
  ansible.builtin.import_tasks: preflight.yml

# site.yml has made the checks for all hosts at once, and begins here.
- name: Converge the engine
  ansible.builtin.import_tasks: converge.yml
