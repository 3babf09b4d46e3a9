---
- name: Select a manager for later plays
  ansible.builtin.import_tasks: working_manager.yml

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ cluster_summary.lines }}"
  run_once: true
  when: cluster_summary.lines | length > 0
