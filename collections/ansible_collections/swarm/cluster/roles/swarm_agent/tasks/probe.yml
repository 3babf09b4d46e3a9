---
# Each host runs the steps for itself, and for its share of the members outside --limit.
# No loop is filtered: reading the result of an empty one causes a warning since ansible-core 2.22.
- name: Read the addresses and observe probes
  swarm.cluster.swarm_port_probe:
    step: observe
    job: >-
      {{ swarm_agent_probe_plan.job | combine({'observe': item in swarm_agent_probe_plan.paired},
                                              swarm_agent_probe_own if item == inventory_hostname else {}) }}
  vars:
    swarm_agent_probe_own:
      new: "{{ inventory_hostname in swarm_agent_probe_plan.new }}"
      address: >-
        {{ swarm_agent_probe_moved_to | default('') or swarm_agent_advertise_addr
           or swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}
      data_address: "{{ swarm_data_path_addr | default('') }}"
  delegate_to: "{{ item }}"
  loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] }}"
  ignore_unreachable: true
  failed_when: false
  register: swarm_agent_probe_observed

- name: Assign the probes and firewall rules
  swarm.cluster.swarm_port_probe:
    step: assign
    job:
      plan: "{{ swarm_agent_probe_plan }}"
      registers: {observed: swarm_agent_probe_observed}
  run_once: true
  register: swarm_agent_probe_work

- name: Send the probes through the firewalls
  block:
    - name: Open the swarm's ports to its members
      swarm.cluster.swarm_firewall:
        sources: "{{ swarm_agent_probe_work.sources }}"
        ports: "{{ swarm_agent_probe_work.openings[item] }}"
        exclusive: "{{ swarm_agent_probe_work.exclusive }}"
        add_only: "{{ swarm_keep_settings | default(false) | bool }}"
      delegate_to: "{{ item }}"
      loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] }}"
      when: item in swarm_agent_probe_work.openings
      register: swarm_agent_probe_opened

    - name: Send the probes
      swarm.cluster.swarm_port_probe:
        step: send
        job: "{{ swarm_agent_probe_plan.job | combine(swarm_agent_probe_work.sends[item]) }}"
      delegate_to: "{{ item }}"
      loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] }}"
      when: item in swarm_agent_probe_work.sends
      ignore_unreachable: true
      failed_when: false
      register: swarm_agent_probe_sent
  always:
    - name: Collect the probes
      swarm.cluster.swarm_port_probe:
        step: collect
        job: "{{ swarm_agent_probe_plan.job }}"
      delegate_to: "{{ item }}"
      loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] }}"
      when: item in swarm_agent_probe_work.observers
      ignore_unreachable: true
      failed_when: false
      register: swarm_agent_probe_collected

- name: Evaluate the probes
  swarm.cluster.swarm_port_probe:
    step: judge
    job:
      plan: "{{ swarm_agent_probe_plan }}"
      sends: "{{ swarm_agent_probe_work.sends }}"
      registers:
        observed: swarm_agent_probe_observed
        opened: swarm_agent_probe_opened
        sent: swarm_agent_probe_sent
        collected: swarm_agent_probe_collected
  run_once: true
  register: swarm_agent_probe_verdict

- name: Stop unless all nodes can encrypt
  ansible.builtin.fail:
    msg: "{{ swarm_agent_probe_verdict.refusal }}"
  run_once: true
  any_errors_fatal: true
  when: swarm_agent_probe_verdict.refusal is defined

- name: Refuse a new host whose ports are blocked
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} cannot join the swarm. {{ swarm_agent_probe_verdict.problems[inventory_hostname] }}
      To skip this check, set swarm_agent_probe_ports to false
  when: inventory_hostname in swarm_agent_probe_verdict.problems
