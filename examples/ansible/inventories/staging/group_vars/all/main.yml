---
environment_name: staging
web_replicas: 2
db_memory: 512M

ansible_user: admin
ansible_become: true

# To stop runs that would install another version of the agent, uncomment the next line.
# swarm_agent_version: "0.14.0"
