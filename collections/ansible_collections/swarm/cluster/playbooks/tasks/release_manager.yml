---
# After release.yml, for a play with all managers: ends it for all but one.
- name: Fail if no manager works
  ansible.builtin.fail:
    msg: >-
      no manager can take the release, so nothing was changed. {{ lookup('swarm.cluster.swarm_site', 'unfit_managers') | join('; ') }}.
      Start the managers, or run site.yml without --tags
  run_once: true
  when: lookup('swarm.cluster.swarm_site', 'release_host') == ''

- name: Skip the other managers
  ansible.builtin.meta: end_host
  when: inventory_hostname != lookup('swarm.cluster.swarm_site', 'release_host')

- name: Select the manager
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ lookup('swarm.cluster.swarm_site', 'release_manager') }}"
    # Each report of progress costs a module run, and most rollouts end before the first.
    cluster_progress_interval: 30
