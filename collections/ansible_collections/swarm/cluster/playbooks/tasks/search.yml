---
# For a play that takes one manager at a time.
- name: Inspect the manager
  ansible.builtin.import_tasks: inspect.yml

- name: End the search at a working manager
  ansible.builtin.meta: end_play
  vars:
    cluster_member: "{{ cluster_inspection.ansible_facts.cluster_host.swarm | default({'manager': false}) }}"
  when: cluster_member.manager and not cluster_member.reason
