---
environment_name: staging
web_replicas: 2
db_memory: 512M

ansible_user: admin
ansible_become: true
