---
web_image: "{{ registry }}/web:v1"
apps_names: [api, admin]

swarm_encrypt_networks: true
swarm_defaults: recommended
swarm_advertise_addr: "{{ ansible_eth0.ipv4.address }}"
swarm_node_labels:
  system: "{{ ansible_facts.distribution }}"
  stage: "{{ stage }}"
swarm_networks:
  - name: backend
swarm_services:
  - name: web
    image: "{{ web_image }}"
    networks: [backend]
    publish:
      - published_port: 8080
        target_port: 8080
