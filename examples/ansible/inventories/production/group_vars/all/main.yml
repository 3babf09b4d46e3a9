---
environment_name: production
web_replicas: 4
db_memory: 2G

ansible_user: admin
ansible_become: true

# To stop runs that would install another version of the agent, uncomment the next line.
# swarm_agent_version: "0.14.0"
