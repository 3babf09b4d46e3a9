---
# ansible-galaxy packs only what is below this file, so it is at the root, next to swarm_agent/.
# The links meta, playbooks, plugins and roles give the root the layout of a collection.
namespace: swarm
name: cluster
version: 0.1.0
readme: README.md
authors:
  - The swarm-agent authors
description: Turn a list of hosts into a self-healing cluster of Docker Engines
license:
  - Apache-2.0
tags:
  - infrastructure
  - cloud
  - docker
  - swarm
  - containers
dependencies: {}
repository: "" # the project has no public URL
build_ignore:
  - ".*"
  - "*.egg-info"
  - "*.tar.gz"
  - "*/galaxy.yml"
  - "*/tests"
  - "*/tools"
  - ansible.cfg
  - build
  - dist
  - docs/pictures
  - molecule
  - requirements-dev.lock
  - run
  - tests
  - tools
  - venv
  # An operator's clone may hold secrets in these.
  - "*.backup"
  - "*.key"
  - "*.pem"
  - backups
  - group_vars
  - host_vars
  - "inventor*"
