---
# Optional features. They compare the host themselves, so site.yml also runs them on hosts that skip the roles.
- name: Set up optional features
  ansible.builtin.include_tasks: "{{ swarm_agent_extra }}.yml"
  loop: "{{ swarm_agent_extras | dict2items | selectattr('value') | map(attribute='key') }}"
  loop_control:
    loop_var: swarm_agent_extra
