---
# Runs before reset.yml destroys a swarm.
- name: Select a manager for the backup, with or without a quorum
  ansible.builtin.set_fact:
    cluster_source: >-
      {{ cluster_manager
         or ansible_play_hosts | map('extract', hostvars) | selectattr('ansible_facts.cluster_host.swarm.manager')
            | map(attribute='inventory_hostname') | first | default('') }}
  run_once: true

- name: Save a final backup
  when: inventory_hostname == cluster_source and not cluster_force | default(false) | bool
  block:
    - name: Back up the swarm
      ansible.builtin.import_tasks: save_state.yml
      vars:
        # Never cluster_backup: the inventory may name the backup that is to be restored next.
        cluster_backup_file: ""

    - name: Record the backup's location
      ansible.builtin.set_fact:
        cluster_backup_note: "Backup: {{ cluster_backup_here }}, key: {{ cluster_backup_written.key_file }}."
  rescue:
    # This must not prevent the reset of a broken swarm.
    - name: Record that the manager cannot provide a backup
      ansible.builtin.set_fact:
        cluster_backup_note: "No backup was saved: {{ cluster_backup_written.msg }}"
      when: cluster_backup_written.is_unavailable | default(false)

    # Without a quorum the images cannot be listed.
    - name: Record that the backup lacks the images
      ansible.builtin.set_fact:
        cluster_backup_note: >-
          Backup: {{ cluster_backup_here }}, key: {{ cluster_backup_written.key_file }}. It lacks the uploaded
          images, if there are any: {{ cluster_images_saved.msg }}
      when: cluster_images_saved | default({}) is failed

- name: Fail if the backup could not be saved
  ansible.builtin.fail:
    msg: >-
      Nothing was removed, because the backup failed:
      {{ hostvars[cluster_source].cluster_backup_written.msg | default('see above') }}.
      With cluster_force=true, the hosts are reset without a backup
  when:
    - cluster_source != ''
    - not cluster_force | default(false) | bool
    - hostvars[cluster_source].cluster_backup_note is not defined

- name: Confirm the reset
  swarm.cluster.swarm_inventory:
    confirm: >-
      This destroys the swarm on {{ ansible_play_hosts | join(', ') }}, with its services, secrets and configs.
      {{ hostvars[cluster_source].cluster_backup_note | default('No backup was saved.') }}
    assume_yes: "{{ cluster_assume_yes | default(false) | bool }}"
  run_once: true
  when: >-
    cluster_source != ''
    or ansible_play_hosts | map('extract', hostvars) | selectattr('ansible_facts.cluster_host.stored.node_id')
    | length > 0
