---
environment_name: molecule
web_replicas: 2
db_memory: 512M

# Options of swarm.cluster.swarm_test_hosts; create.yml has more.
test_hosts_name: example
test_hosts_base_image: docker.io/library/debian:12
