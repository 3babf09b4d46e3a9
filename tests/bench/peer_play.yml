---
# The baseline of `./run bench distant`: a Docker Swarm of managers, made with community.docker.
- name: Make a Docker Swarm
  hosts: managers
  vars:
    founder: "{{ groups.managers | first }}"
    registry: "{{ swarm_engine_registries | first }}"
  tasks:
    - name: Install the engine and its Python client
      ansible.builtin.apt:
        name: [docker.io, python3-docker]

    - name: Create the directory of the registry's certificate
      ansible.builtin.file:
        path: /etc/docker/certs.d/{{ registry.name }}
        state: directory
        mode: "0755"

    - name: Install the registry's certificate
      ansible.builtin.copy:
        src: "{{ registry.ca }}"
        dest: /etc/docker/certs.d/{{ registry.name }}/ca.crt
        mode: "0644"

    - name: Start the engine
      ansible.builtin.systemd_service:
        name: docker
        state: started
        enabled: true

    - name: Create the swarm
      community.docker.docker_swarm:
        advertise_addr: "{{ ansible_facts.default_ipv4.address }}"
      register: founded
      when: inventory_hostname == founder

    - name: Join the swarm
      community.docker.docker_swarm:
        state: join
        advertise_addr: "{{ ansible_facts.default_ipv4.address }}"
        remote_addrs: ["{{ hostvars[founder].ansible_facts.default_ipv4.address }}:2377"]
        join_token: "{{ hostvars[founder].founded.swarm_facts.JoinTokens.Manager }}"
      when: inventory_hostname != founder

    - name: Set the node's labels
      community.docker.docker_node:
        hostname: "{{ ansible_facts.hostname }}"
        labels: "{{ swarm_node_labels | default({}) }}"
        labels_state: replace
      delegate_to: "{{ founder }}"
