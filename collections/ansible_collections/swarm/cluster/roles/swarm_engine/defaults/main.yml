---
# Install the engine and other missing packages. If false, the role fails when any is missing.
swarm_engine_install: true

# Run alongside Docker Swarm mode, without changing the engine's settings or packages. Requires other values
# for swarm_agent_join_port, swarm_agent_raft_port and swarm_data_path_port, and swarm_agent_socket=own. Swarm
# mode excludes live-restore, so an engine restart stops all containers.
swarm_engine_guest: false

# Upgrade the engine's packages and restart it. upgrade.yml does this with a drain, one host at a time.
swarm_engine_upgrade: false

# Where the engine's packages come from. auto is the distribution, or Docker's repository if the distribution
# has no engine or swarm_engine_version is set. docker always adds Docker's repository, and distribution
# removes it.
swarm_engine_repository: auto

# Release that Docker's repository is pinned to, such as 29 or 29.7.2. Defaults to the installed major
# release, or else 29. upgrade.yml installs a higher one.
swarm_engine_version: ""

# Docker's repository, or a mirror of it.
swarm_engine_repository_url: https://download.docker.com/linux

# SHA-256 of the repository's key file, if it is not Docker's.
swarm_engine_repository_key_sha256: ""

# Directory on the controller with .deb or .rpm files, for offline hosts.
swarm_engine_packages_dir: ""

# Additional settings for /etc/docker/daemon.json. A key that is removed from here is reverted, except for
# storage settings such as data-root. Other keys in the file are preserved.
swarm_engine_settings: {}

# With the engine's nftables backend, what happens to forwarded packets that are not for or from a container.
# auto drops them if the host did not forward packets before this role turned that on.
swarm_engine_forward_policy: auto

# Certificate authorities of image registries: [{name: "registry.example.org:5000", ca: "path on the controller"}]
swarm_engine_registries: []

# Path of the Docker Engine's socket. Detected if empty.
swarm_engine_socket: ""

# Maximum clock skew between a host and the controller, in seconds.
swarm_engine_max_clock_skew: 60
