---
demo_directory: "{{ inventory_dir | realpath }}/../../.cache/swarm-demo"

ansible_user: root
ansible_python_interpreter: /usr/bin/python3
ansible_ssh_private_key_file: "{{ demo_directory }}/ssh/id_ed25519"
ansible_ssh_common_args: >-
  -o {{ ('UserKnownHostsFile="' ~ demo_directory ~ '/ssh/known_hosts"') | quote }} -o IdentitiesOnly=yes

swarm_engine_registries:
  - name: registry.swarm-demo:5000
    ca: "{{ demo_directory }}/registry/ca.pem"
  - name: registry.swarm-demo:5001
    ca: "{{ demo_directory }}/registry/ca.pem"

# What is said when these hosts cannot be there.
inventory_hint: ./run demo makes it and the hosts; name your own inventory with --inventory
