---
# Sets cluster_source_report to a sentence about the origin of the swarm's state.
# A swarm that already runs keeps its state, so the backup that it came from is recorded on the host.
- name: Check which backup the state comes from
  when: not ansible_check_mode
  vars:
    cluster_source: >-
      {{ cluster_fetched.stdout | regex_search('backup [0-9a-f]+ of [^ ]+') if cluster_backup_target is defined
         else 'file ' ~ cluster_backup | ansible.builtin.basename }}
    cluster_source_host: >-
      {{ cluster_fetched.stdout | default('') | regex_findall('made on (host .+)')
         | map('regex_replace', '^', ' from ') | join }}
    cluster_source_time: "{{ cluster_source | regex_findall(' of ([0-9-]+T[0-9:]+)') | first | default('') }}"
    cluster_source_age: >-
      {{ '. It was ' ~ ((now(utc=true).replace(tzinfo=none) - cluster_source_time | to_datetime('%Y-%m-%dT%H:%M:%S')).total_seconds()
                          // 60) | int ~ ' min old at the start' if cluster_source_time else '' }}
    cluster_source_file: "{{ cluster_scratch | ansible.builtin.dirname }}/restored-from"
    cluster_was_running: "{{ cluster_before.state not in ['absent', 'inactive'] }}"
    cluster_former_source: "{{ cluster_recorded.content | default('') | ansible.builtin.b64decode }}"
  block:
    - name: Record the chosen backup
      ansible.builtin.copy:
        content: "{{ cluster_source }}"
        dest: "{{ cluster_source_file }}"
        mode: "0600"
      changed_when: false
      when: not cluster_was_running

    - name: Look for the record of an earlier restore
      ansible.builtin.stat:
        path: "{{ cluster_source_file }}"
      register: cluster_record

    - name: Read which backup was restored
      ansible.builtin.slurp:
        src: "{{ cluster_source_file }}"
      register: cluster_recorded
      when: cluster_record.stat.exists

    - name: Fail if the swarm was restored from another backup than the requested one
      ansible.builtin.fail:
        msg: >-
          Nothing was restored: the running swarm was restored from {{ cluster_former_source }}, and keeps its state.
          To use {{ cluster_source }} instead, first run swarm.cluster.reset on all hosts, which ends their tasks
      when:
        - cluster_backup_target is not defined or cluster_backup_id | default('latest') != 'latest'
        - cluster_former_source not in ['', cluster_source]

    - name: Describe the origin of the state
      ansible.builtin.set_fact:
        cluster_source_report: >-
          {{ 'The state was restored from ' ~ cluster_source ~ cluster_source_host ~ '; later changes are missing' ~ cluster_source_age
             if not cluster_was_running
             else 'The swarm was already running, and has kept its state'
                  ~ ('; it was restored earlier from ' ~ cluster_former_source if cluster_former_source else '') }}
