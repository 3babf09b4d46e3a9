---
# Runs diagnostics on all nodes, and fails if there are findings.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: doctor

- name: Run swarm diagnostics
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Find reachable managers
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Check all nodes
      swarm.cluster.swarm_doctor_info:
      run_once: true
      register: cluster_doctor

    - name: Fail if there are findings
      ansible.builtin.fail:
        msg: "{{ cluster_said }}"
      vars:
        cluster_said: >-
          {%- set said = [] -%}
          {%- for found in cluster_doctor.findings -%}
          {%- set _ = said.append((found.Node or 'swarm') ~ ': ' ~ found.What ~ '; ' ~ found.Means ~ ' -> ' ~ found.Do) -%}
          {%- endfor -%}
          {{ said }}
      run_once: true
      when: cluster_doctor.findings | length > 0
