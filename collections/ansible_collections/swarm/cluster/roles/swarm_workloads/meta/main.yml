---
galaxy_info:
  author: The swarm-agent authors
  description: The workloads that the inventory declares
  license: Apache-2.0
  min_ansible_version: "2.19"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
dependencies: []
