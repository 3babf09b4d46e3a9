---
# Fetches a backup from the current host, a manager. Sets cluster_backup_here and cluster_backup_written.
# A fact, so that the timestamp is evaluated once.
- name: Set the backup's path
  ansible.builtin.set_fact:
    cluster_backup_here: >-
      {{ (cluster_backup_file | default(cluster_backup) | default('') or cluster_dated)
         | ansible.builtin.expanduser | ansible.builtin.realpath }}
  vars:
    cluster_dated: >-
      {{ cluster_backup_dir | default('backups') }}/swarm-{{ now(utc=true, fmt='%Y-%m-%dT%H%M%SZ') }}.backup

- name: Fetch the backup
  swarm.cluster.swarm_state:
    step: save
    path: "{{ cluster_backup_here }}"
    directory: "{{ cluster_backup_dir | default('backups') }}"
    key_file: "{{ cluster_backup_key | default(omit, true) }}"
  register: cluster_backup_written

- name: Fetch the uploaded images
  swarm.cluster.swarm_image_backup:
    path: "{{ cluster_images_dir | default(cluster_backup_here | ansible.builtin.dirname ~ '/images') }}"
  register: cluster_images_saved
  when: cluster_images | default(true) | bool
