---
# Puts swarm.backup into cluster_scratch, but not its key. The caller checks cluster_fetched, which has the key of a
# backup from a target, and removes the directory.
- name: Create a private temporary directory
  ansible.builtin.file:
    path: "{{ cluster_scratch }}"
    state: directory
    mode: "0700"
  changed_when: false

- name: Copy the backup
  ansible.builtin.copy:
    src: "{{ cluster_backup | ansible.builtin.expanduser | ansible.builtin.realpath }}"
    dest: "{{ cluster_scratch }}/swarm.backup"
    mode: "0600"
  when: cluster_backup_target is not defined
  diff: false
  changed_when: false

- name: Fetch the backup from the target
  swarm.cluster.swarm_state:
    step: fetch
    directory: "{{ cluster_scratch }}"
    repository: "{{ swarm_backup_targets[cluster_backup_target].repository }}"
    backup: "{{ cluster_backup_id | default('latest') }}"
    password_file: "{{ cluster_backup_password_file }}"
    env_file: "{{ cluster_backup_env_file | default(omit, true) }}"
  register: cluster_fetched
  when: cluster_backup_target is defined
  no_log: true
  failed_when: false  # the caller fails with the cause as its message
