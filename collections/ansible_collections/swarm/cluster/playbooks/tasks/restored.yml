---
# Waits for the services of a restored swarm, and sets cluster_problems to a sentence for each thing that is not back.
# Jobs are left out, because they do not run again. An update that was paused before the backup is no problem.
- name: Check the result of the restore
  vars:
    # A service cannot be expected to run without the data that was left out on purpose.
    cluster_waits: "{{ cluster_volumes | default(true) | bool and cluster_images | default(true) | bool }}"
    cluster_attempts: "{{ cluster_timeout | default(300) | int // 3 + 1 }}"
    cluster_source_notes: "{{ cluster_fetched.stdout | default('') | regex_findall('(?m)^note: (.+)') }}"
  block:
    - name: Wait until the services run
      swarm.cluster.swarm_service_info:
      register: cluster_services
      # It ends by itself, because a failure would print the services' variables.
      until: >-
        cluster_services.attempts >= cluster_attempts | int or not cluster_waits | bool
        or cluster_services is not failed and cluster_services.services | rejectattr('serving')
           | rejectattr('service.Spec.Mode.ReplicatedJob', 'defined')
           | rejectattr('service.Spec.Mode.GlobalJob', 'defined') | length == 0
      retries: "{{ cluster_attempts }}"
      delay: 3

    - name: List the services that run and those that do not
      ansible.builtin.set_fact:
        cluster_running: "{{ cluster_listed | selectattr('serving') | map(attribute='service.Spec.Name') }}"
        cluster_stopped: >-
          {{ cluster_others | map(attribute='service.Spec.Name') | map('regex_replace', '^', 'Service ')
             | zip(cluster_others | map(attribute='state_text')) | map('join', ' is not ready: ') }}
      vars:
        cluster_listed: >-
          {{ cluster_services.services | rejectattr('service.Spec.Mode.ReplicatedJob', 'defined')
             | rejectattr('service.Spec.Mode.GlobalJob', 'defined') }}
        cluster_others: "{{ cluster_listed | rejectattr('serving') }}"

    - name: Report the backup of each restored volume
      ansible.builtin.debug:
        msg: >-
          Volume {{ item.volume }} was restored from backup {{ item.id }} of {{ item.time }}
          from host {{ item.host | default('unknown', true) }}
      loop: "{{ cluster_volumes_restored.backups | default([]) }}"
      loop_control:
        label: "{{ item.volume }}"

    - name: Report the result
      ansible.builtin.debug:
        msg: >-
          {{ ([cluster_source_report | default(''),
               cluster_source_notes | join(' '),
               'Volumes restored: ' ~ cluster_names | join(', ') ~ '. The backups of this swarm take precedence over '
               ~ 'newer ones of other swarms, which swarmctl volume backups marks' if cluster_names else '',
               'Services that run: ' ~ cluster_running | join(', ') | default('none', true)]
              + cluster_stopped
              + ['Former nodes that are down: ' ~ cluster_lost | join(', ') ~ '. Remove each that will not return, '
                 ~ 'which ends all its tasks: docker node rm --force NODE' if cluster_lost else '']) | select }}
      vars:
        cluster_names: "{{ cluster_volumes_restored.volumes | default([]) }}"
        cluster_known: "{{ cluster_found.nodes | default([]) }}"
        cluster_lost: >-
          {{ cluster_known | selectattr('Status.State', 'equalto', 'down') | map(attribute='Description.Hostname')
             | reject('in', cluster_known | selectattr('Status.State', 'equalto', 'ready')
                            | map(attribute='Description.Hostname') | list) }}

    - name: List what is not back
      ansible.builtin.set_fact:
        cluster_problems: >-
          {{ ([cluster_image_problem] if cluster_images_restored.missing | default([]) else [])
             + ([cluster_volumes_restored.msg] if cluster_volumes_restored is failed else [])
             + (cluster_source_notes + [cluster_choices] if cluster_volumes_restored is failed and cluster_source_notes else [])
             + (cluster_stopped if cluster_waits | bool else []) }}
      vars:
        cluster_choices: >-
          To keep this state and choose the backup of a volume, run swarmctl volume restore VOLUME --backup ID --force on a
          manager, and then this playbook again. To use another state, run reset.yml on all hosts, remove the volumes that were
          already restored, and run this playbook with -e cluster_backup_id=ID
        cluster_image_problem: >-
          Services need the missing images {{ cluster_images_restored.missing | join(', ') }}. Deploy or push them again, or
          run this playbook again with cluster_images_dir. {{ cluster_images_fetched.stderr | default('') }}
