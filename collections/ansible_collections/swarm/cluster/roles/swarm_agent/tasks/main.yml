---
- name: Run preflight checks
  ansible.builtin.import_tasks: preflight.yml

- name: Check that the agent can be replaced alone
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} has a release before 0.13 or its feature level, or the upgrade from there is unfinished.
      Its agent cannot be replaced alone: run the playbook swarm.cluster.upgrade
  any_errors_fatal: true
  when: ansible_facts.cluster_host.migration.values() is any

# site.yml has made the checks for all hosts at once, and begins here.
- name: Converge the agent
  ansible.builtin.import_tasks: converge.yml
