---
# Fetches an encrypted backup of the swarm to the controller, as cluster_backup (default: backups/swarm-DATE.backup), and its key as
# cluster_backup_key (default: backups/swarm.key). Keep the two apart. The same key is used again as long as its file is there.
- name: Back up the swarm
  hosts: managers
  gather_facts: false
  vars:
    cluster_scratch: /var/lib/swarm-agent/backup
    cluster_key_here: "{{ cluster_backup_key | default('backups/swarm.key') | ansible.builtin.expanduser | ansible.builtin.realpath }}"
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: backup
      run_once: true

    - name: Find the managers that respond
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Back it up from one manager
      run_once: true
      block:
        - name: Make a directory that only root can read
          ansible.builtin.file:
            path: "{{ cluster_scratch }}"
            state: directory
            mode: "0700"
          changed_when: false

        # Once, because the time goes on.
        - name: Name the backup
          ansible.builtin.set_fact:
            cluster_backup_here: "{{ cluster_backup | default(cluster_dated) | ansible.builtin.expanduser | ansible.builtin.realpath }}"
          vars:
            cluster_dated: "backups/swarm-{{ now(utc=true, fmt='%Y-%m-%dT%H%M%SZ') }}.backup"

        - name: Copy the key, if there is one
          ansible.builtin.copy:
            src: "{{ cluster_key_here }}"
            dest: "{{ cluster_scratch }}/key"
            mode: "0600"
          diff: false
          changed_when: false
          when: cluster_key_here is ansible.builtin.file

        - name: Write the backup
          swarm.cluster.swarm_backup:
            path: "{{ cluster_scratch }}/backup"
            key_file: "{{ cluster_scratch }}/key"

        - name: Make directories on the controller that only you can read, unless they exist
          ansible.builtin.file:
            path: "{{ item | ansible.builtin.dirname }}"
            state: directory
            mode: "0700"
          loop: "{{ [cluster_key_here, cluster_backup_here] | reject('ansible.builtin.exists') | list }}"
          delegate_to: localhost
          vars:
            ansible_become: false  # the keyword would lose against the inventory's variable
          changed_when: false
          when: item | ansible.builtin.dirname is not ansible.builtin.directory

        - name: Fetch the key
          ansible.builtin.fetch:
            src: "{{ cluster_scratch }}/key"
            dest: "{{ cluster_key_here }}"
            flat: true
          when: cluster_key_here is not ansible.builtin.file

        - name: Fetch the backup
          ansible.builtin.fetch:
            src: "{{ cluster_scratch }}/backup"
            dest: "{{ cluster_backup_here }}"
            flat: true

        - name: Let nobody else read them
          ansible.builtin.file:
            path: "{{ item }}"
            mode: "0600"
          loop: ["{{ cluster_key_here }}", "{{ cluster_backup_here }}"]
          delegate_to: localhost
          vars:
            ansible_become: false  # the keyword would lose against the inventory's variable
          changed_when: false
          when: not ansible_check_mode
      always:
        - name: Remove both from the host
          ansible.builtin.file:
            path: "{{ cluster_scratch }}"
            state: absent
          changed_when: false
