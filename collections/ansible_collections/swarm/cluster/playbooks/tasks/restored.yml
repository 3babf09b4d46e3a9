---
# Waits until a restored site works, prints what is back, and sets cluster_problems to a sentence for each thing that is not.
- name: Check the result of the restore
  vars:
    # A service cannot be expected to run without the data that was left out on purpose.
    cluster_waits: "{{ cluster_volumes | default(true) | bool and cluster_images | default(true) | bool }}"
    cluster_source_notes: "{{ cluster_fetched.stdout | default('') | regex_findall('(?m)^note: (.+)') }}"
  block:
    - name: Wait until the services run and their routes respond
      swarm.cluster.swarm_restore_report:
        skip_missing: "{{ cluster_skip_missing | default(false) | bool }}"
        skip_excluded: "{{ cluster_hosts_are_off | default(false) | bool and cluster_waits | bool }}"
        wait_timeout: "{{ cluster_timeout | default(300) if cluster_waits | bool else 0 }}"
      register: cluster_report

    - name: Report the result
      ansible.builtin.debug:
        msg: >-
          {{ (cluster_report.table + cluster_report.not_started + cluster_report.unconfirmed
              + [cluster_source_report | default(''), cluster_source_notes | join(' ')]
              + cluster_report.migrations | map('regex_replace', '^', 'WARNING: ') | list
              + [cluster_rehearsal_note if cluster_report.rehearsal else cluster_lost_note if cluster_lost else '']) | select }}
      vars:
        cluster_known: "{{ cluster_found.nodes | default([]) }}"
        cluster_lost: >-
          {{ cluster_known | selectattr('Status.State', 'equalto', 'down') | map(attribute='Description.Hostname')
             | reject('in', cluster_known | selectattr('Status.State', 'equalto', 'ready')
                            | map(attribute='Description.Hostname') | list) }}
        cluster_lost_note: >-
          Former nodes that are down: {{ cluster_lost | join(', ') }}. Remove each that will not return, which ends all its tasks:
          docker node rm --force NODE
        cluster_rehearsal_note: >-
          This swarm is a rehearsal: it runs no backups, schedules, notifications or ACME orders, and its tasks
          {{ 'cannot' if cluster_report.rehearsal == 'isolated' else 'can' }} call outside services. Destroy its hosts to end it

    - name: List what is not back
      ansible.builtin.set_fact:
        cluster_problems: >-
          {{ ([cluster_image_problem] if cluster_images_restored.missing | default([]) and not cluster_skips | bool else [])
             + ([cluster_volumes_restored.msg] if cluster_volumes_failed | bool else [])
             + ([cluster_force_advice] if cluster_volumes_failed | bool and 'needs_force' in cluster_volumes_restored else [])
             + (cluster_source_notes + [cluster_choices] if cluster_volumes_failed | bool and cluster_source_notes else [])
             + (cluster_report.problems if cluster_waits | bool else [])
             + (cluster_report.migrations if cluster_waits | bool and cluster_report.problems else [])
             + ([cluster_skip_advice] if cluster_waits | bool and cluster_report.missing and not cluster_skips | bool else []) }}
      vars:
        cluster_skips: "{{ cluster_skip_missing | default(false) | bool }}"
        # A volume that has labels but no backup fails its restore, and may have been given up since.
        cluster_volumes_failed: >-
          {{ cluster_volumes_restored is failed and (cluster_report.unrestored | length > 0 or not cluster_skips | bool) }}
        cluster_force_advice: To set that option, run this playbook again with -e cluster_force=true
        cluster_skip_advice: To continue without what has no backup, run this playbook again with -e cluster_skip_missing=true
        cluster_choices: >-
          To keep this state and choose the backup of a volume, run swarmctl volume restore VOLUME --backup ID --force on a
          manager, and then this playbook again. To use another state, run swarm.cluster.reset on all hosts, remove the volumes that were
          already restored, with all that was written to them since, and run this playbook with -e cluster_backup_id=ID
        cluster_image_problem: >-
          Services need the missing images {{ cluster_images_restored.missing | join(', ') }}. Deploy or push them again, or
          run this playbook again with cluster_images_dir. {{ cluster_images_fetched.stderr | default('') }}
