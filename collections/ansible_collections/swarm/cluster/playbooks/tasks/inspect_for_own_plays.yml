---
- name: End the play if the tags select a part of this playbook
  ansible.builtin.meta: end_play
  when: cluster_run.scope != 'none'

# Those plays need a working manager, and may read the facts of any host.
- name: Inspect the hosts for the user's own plays
  ansible.builtin.import_tasks: inspect.yml
