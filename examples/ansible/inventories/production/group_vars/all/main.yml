---
environment_name: production
web_replicas: 4
db_memory: 2G

ansible_user: admin
ansible_become: true
