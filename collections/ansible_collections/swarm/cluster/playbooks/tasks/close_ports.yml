---
# Otherwise the next run would change the firewalls.
- name: Close the ports to the removed nodes
  when:
    - cluster_leaving.hosts | default([]) + cluster_unlisted.removed | default([]) != []
    - inventory_hostname in cluster_plan.firewalls
  block:
    - name: Gather facts about the member
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Update the firewall
      ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: ports.yml}
      vars:
        swarm_agent_probe_hosts: "{{ cluster_plan.firewalls | select('in', ansible_play_hosts) }}"
