---
# Each play that contacts hosts lists this role. Any variable of the user's overrides a role's default, and the
# default ends with the play. With omit, ansible.cfg and the environment decide.
ansible_pipelining: "{{ lookup('swarm.cluster.swarm_pipelining') or omit }}" # noqa: var-naming[no-role-prefix]
