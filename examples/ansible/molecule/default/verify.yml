---
- name: Check the inventory
  ansible.builtin.import_playbook: guard.yml

- name: Verify the web servers
  hosts: managers:workers
  gather_facts: false
  tasks:
    - name: Request the site and its preview from each host
      ansible.builtin.uri:
        url: http://{{ ansible_host }}:{{ item }}/
        return_content: true
        use_proxy: false
      loop: [8080, 8081]
      register: page
      failed_when: page.content | default('') | trim != 'Hello from molecule'

- name: Find a working manager
  ansible.builtin.import_playbook: swarm.cluster.find_manager

- name: Verify the database
  hosts: swarm_working_manager
  gather_facts: false
  tasks:
    - name: Log in over the network with the vault's password
      swarm.cluster.swarm_service:
        name: check-db
        mode: replicated-job
        image: "{{ db_image }}"
        command: [psql, --host=data_db, --username=postgres, --no-password, --command=SELECT 1]
        env:
          PGPASSWORD: "{{ db_password }}"
        networks: [backend]
        restart_config:
          condition: none
        force_update: true
