---
# What runs in every environment. Each inventory links to this file from its group_vars/all.
# The link's name sorts first, so an environment's main.yml can override any of these values.

# A relative path would begin in molecule/default during a test.
templates_dir: "{{ ansible_config_file | dirname }}/templates"

image_registry: docker.io/library
web_image: "{{ image_registry }}/nginx:1"
db_image: "{{ image_registry }}/postgres:15"
db_password: "{{ vault_db_password | default(undef('create the vault of this environment: see README.md')) }}"

# Remove whatever is deleted from the lists below. Volumes always stay.
swarm_prune_workloads: true

swarm_networks:
  - name: backend

swarm_secrets:
  - name: db_password
    data: "{{ db_password }}"

swarm_configs:
  - name: nginx.conf
    data: "{{ lookup('ansible.builtin.template', templates_dir ~ '/nginx.conf.j2') }}"

swarm_services:
  - name: web
    image: "{{ web_image }}"
    replicas: "{{ web_replicas }}"
    networks: [backend]
    configs:
      - config_name: nginx.conf
        filename: /etc/nginx/nginx.conf
    publish:
      - published_port: 8080
        target_port: 80
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://127.0.0.1/"]
      interval: 5s
    update_config:
      order: start-first
      failure_action: rollback

swarm_stacks:
  - name: data
    compose:
      - "{{ lookup('ansible.builtin.template', templates_dir ~ '/data.yml.j2') }}"
