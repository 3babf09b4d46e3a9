---
- name: Check the requirements
  ansible.builtin.import_tasks: requirements.yml
  vars:
    swarm_agent_engine_is_final: "{{ not ansible_check_mode }}"

- name: Check the pin of the feature level
  ansible.builtin.import_tasks: pin.yml

- name: Check that the Docker Engine responds
  ansible.builtin.fail:
    msg: >-
      the Docker Engine on {{ inventory_hostname }} does not respond ({{ ansible_facts.cluster_host.engine.reason }}):
      run the role swarm.cluster.swarm_engine first
  when:
    - not ansible_facts.cluster_host.engine.answers
    - not ansible_check_mode

- name: Check that no service loses the cloud's metadata service
  ansible.builtin.import_tasks: metadata.yml

- name: Check that no reachable port closes
  ansible.builtin.import_tasks: firewall.yml
