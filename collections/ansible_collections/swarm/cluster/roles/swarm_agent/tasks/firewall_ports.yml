---
# For firewall.yml. A task with run_once that fails ends the play for all hosts, also for those without a firewall.
- name: Get the published ports from a manager
  swarm.cluster.swarm_firewall_info:
    sockets: >-
      {{ ([swarm_agent_api] if ansible_facts.cluster_host.firewall.is_bypassed else [])
         + ([swarm_agent_docker_socket] if swarm_agent_takes_over else []) }}
  vars:
    swarm_agent_docker_socket: "{{ hostvars[item].swarm_engine_socket | default('/var/run/docker.sock', true) }}"
  delegate_to: "{{ item }}"
  # A host that the inventory demotes or removes may be the only manager.
  loop: >-
    {{ (q('swarm.cluster.swarm_hosts', 'managers') + q('swarm.cluster.swarm_hosts', 'managers', state='absent')
        + ansible_play_batch) | unique }}
  loop_control:
    break_when: swarm_agent_listed.published is defined
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: swarm_agent_listed

# Without a manager, this run may be the one that repairs the swarm.
- name: Keep the bypass if the ports are unknown
  ansible.builtin.set_fact:
    swarm_agent_keeps_bypass: "{{ swarm_agent_listed.results | selectattr('published', 'defined') | length == 0 }}"

- name: Report that the ports still bypass the firewall
  ansible.builtin.debug:
    msg: >-
      No manager has listed the published ports, so they still bypass the firewall of {{ inventory_hostname }}.
      Run swarm.cluster.site again when the swarm has a leader
  when: swarm_agent_keeps_bypass

- name: Find the ports that would close
  swarm.cluster.swarm_firewall_info:
    published: "{{ (swarm_agent_listed.results | selectattr('published', 'defined') | first).published }}"
    node_ids: "{{ ansible_facts.cluster_host.firewall.node_ids }}"
    accepted: "{{ swarm_agent_closed_ports }}"
    ipv6: "{{ swarm_agent_forward_ipv6 | bool }}"
  any_errors_fatal: true
  register: swarm_agent_closing
  when: not swarm_agent_keeps_bypass

- name: Stop before a reachable port closes
  ansible.builtin.fail:
    msg: |-
      Published ports are about to obey the hosts' firewalls, which would close these to clients that reach them now.
      {% for host in swarm_agent_closers %}
      On {{ host.inventory_hostname }}:
      {% for line in host.swarm_agent_closing.lines %}
        {{ line }}
      {% endfor %}
      {% endfor %}
      Open each port, or accept that it closes by listing it in swarm_agent_closed_ports: {{ swarm_agent_closing_ports | to_json }}.
      Then run the playbook again. To let all ports bypass the firewalls, as in Docker, set swarm_agent_obey_firewall to false
  vars:
    swarm_agent_closers: >-
      {{ ansible_play_batch | map('extract', hostvars) | selectattr('swarm_agent_closing.lines', 'defined')
         | selectattr('swarm_agent_closing.lines') }}
    swarm_agent_closing_ports: "{{ swarm_agent_closers | map(attribute='swarm_agent_closing.ports') | flatten | unique }}"
  run_once: true
  when: swarm_agent_closers | length > 0
