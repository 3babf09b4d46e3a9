---
# Puts swarm.backup and swarm.key into cluster_scratch. The caller checks cluster_fetched, and removes the directory.
- name: Create a private temporary directory
  ansible.builtin.file:
    path: "{{ cluster_scratch }}"
    state: directory
    mode: "0700"
  changed_when: false

- name: Copy the backup and its key, or the target's credentials
  ansible.builtin.copy:
    src: "{{ item.from | ansible.builtin.expanduser | ansible.builtin.realpath }}"
    dest: "{{ cluster_scratch }}/{{ item.to }}"
    mode: "0600"
  loop:
    - {from: "{{ cluster_backup | default('') }}", to: swarm.backup, fetched: false}
    - {from: "{{ cluster_backup_key | default('') }}", to: swarm.key, fetched: false}
    - {from: "{{ cluster_backup_password_file | default('') }}", to: password, fetched: true}
    - {from: "{{ cluster_backup_env_file | default('') }}", to: env, fetched: true}
  loop_control:
    label: "{{ item.to }}"
  when: item.from != '' and item.fetched == (cluster_backup_target is defined)
  diff: false
  changed_when: false

- name: Fetch the backup from the target
  ansible.builtin.command:
    argv: >-
      {{ ['/opt/swarm-agent/current/bin/swarmctl', 'fetch-backup'] + cluster_target_options
         + ['--backup=' ~ cluster_backup_id | default('latest'), cluster_scratch] }}
  timeout: 3600
  register: cluster_fetched
  when: cluster_backup_target is defined
  changed_when: false
  failed_when: false  # the caller fails with the cause as its message
