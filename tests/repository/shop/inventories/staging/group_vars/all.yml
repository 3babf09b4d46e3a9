---
stage: staging
swarm_managers_group: control
swarm_workers_group: compute
ansible_user: deploy
ansible_become: true
ansible_become_password: "{{ vault_sudo_password }}"
