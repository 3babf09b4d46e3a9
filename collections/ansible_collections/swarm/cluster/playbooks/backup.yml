---
# Fetches an encrypted backup of the swarm to the controller, as cluster_backup (default: backups/swarm-DATE.backup).
# Its key is cluster_backup_key; plugins/plugin_utils/backup_keys.py has the default.
# Then backs up the volumes, and stores the state in the backup target that has a state_secret.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: backup

- name: Back up the swarm
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Find reachable managers
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Back up from one manager
      ansible.builtin.import_tasks: tasks/save_state.yml
      run_once: true

    - name: Remove the key that an interrupted run of an earlier release may have left
      ansible.builtin.file:
        path: /var/lib/swarm-agent/backup/{{ item }}
        state: absent
      loop: [key, backup]

    # Last, so that a failing repository does not cost the backup on the controller.
    - name: Back up to the repositories
      run_once: true
      block:
        - name: Back up the volumes that have backup labels
          swarm.cluster.swarm_volume_backup:
            wait_timeout: "{{ cluster_timeout | default(omit) }}"
          when: cluster_volumes | default(true) | bool
      always:
        # After the volumes, so that the state knows their backups.
        - name: Store the state in the backup target that has a state_secret
          swarm.cluster.swarm_backup:
            wait_timeout: "{{ cluster_timeout | default(omit) }}"

    - name: Fail if the backup lacks an image
      ansible.builtin.fail:
        msg: >-
          The backup is complete except for {{ cluster_images_saved.missing | join(', ') }}, which services use.
          Push or deploy these images again
      run_once: true
      when: cluster_images_saved.missing | default([]) | length > 0
