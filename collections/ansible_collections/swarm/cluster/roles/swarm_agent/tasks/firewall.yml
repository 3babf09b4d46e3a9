---
# After the host's facts, and before any change: stops the play if reachable ports would begin to obey a firewall that
# closes them. Playbooks run it for all hosts at once, and the role for a host that none has checked.
- name: Check the published ports that bypass the firewall
  ansible.builtin.include_tasks: firewall_ports.yml
  when:
    - ansible_facts.cluster_host.firewall.active | default([]) | length > 0
    - ansible_facts.cluster_host.firewall.is_bypassed or swarm_agent_takes_over
    - swarm_agent_obey_firewall | bool
    - swarm_agent_keeps_bypass is not defined
