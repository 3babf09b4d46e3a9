---
- name: Store the token
  swarm.cluster.swarm_secret:
    name: token
    data: "{{ vault_token }}"

- name: Store the configurations
  swarm.cluster.swarm_config:
    name: "{{ item }}"
    data: "{{ lookup('ansible.builtin.template', 'app.conf.j2') }}"
  loop: "{{ apps_names }}"

- name: Run the applications
  swarm.cluster.swarm_service:
    name: "{{ item }}"
    image: "{{ web_image }}"
    exclusive: true
    placement:
      constraints: [node.role==manager]
    secrets:
      - secret_name: token
    configs:
      - config_name: "{{ item }}"
        filename: /app.conf
  loop: "{{ apps_names }}"
  notify: Restart the web server
