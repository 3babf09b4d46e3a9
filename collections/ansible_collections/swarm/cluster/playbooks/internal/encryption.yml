---
# After all changes of hosts: fails unless a swarm that should encrypt does.
- name: Finish the change to encryption  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if the encryption does not change
      tags: [always]
      ansible.builtin.meta: end_play
      when: not cluster_encryption.verifies | default(false)

    - name: Verify the encrypted tunnels
      tags: [always]
      ansible.builtin.import_tasks: ../tasks/verify_encryption.yml
