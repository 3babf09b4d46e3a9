---
# Install docker.io and other missing packages. If false, the role fails when any is missing.
swarm_engine_install: true

# Run alongside Docker Swarm mode, without changing the engine's settings or packages. Requires other values
# for swarm_agent_join_port, swarm_agent_raft_port and swarm_data_path_port, and swarm_agent_socket=own. Swarm
# mode excludes live-restore, so an engine restart stops all containers.
swarm_engine_guest: false

# Upgrade the engine's packages and restart it. upgrade.yml does this with a drain, one host at a time.
swarm_engine_upgrade: false

# Directory on the controller with .deb files, for offline hosts.
swarm_engine_packages_dir: ""

# Additional settings for /etc/docker/daemon.json. A key that is removed from here is reverted, except for
# storage settings such as data-root. Other keys in the file are preserved.
swarm_engine_settings: {}

# Certificate authorities of image registries: [{name: "registry.example.org:5000", ca: "path on the controller"}]
swarm_engine_registries: []

# Path of the Docker Engine's socket. Detected if empty.
swarm_engine_socket: ""

# Maximum clock skew between a host and the controller, in seconds.
swarm_engine_max_clock_skew: 60
