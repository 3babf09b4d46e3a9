---
# Runs a release beside the declared one. site.yml never prunes this service, because no list created it.
- name: Find a working manager
  ansible.builtin.import_playbook: swarm.cluster.find_manager

- name: Run a preview
  hosts: swarm_working_manager
  gather_facts: false
  tasks:
    - name: Serve the preview on port 8081
      swarm.cluster.swarm_service:
        name: preview
        state: "{{ preview_state | default('present') }}"
        image: "{{ preview_image | default(web_image) }}"
        exclusive: true # this task is the whole specification
        configs:
          - config_name: nginx.conf
            filename: /etc/nginx/nginx.conf
        publish:
          - published_port: 8081
            target_port: 80
