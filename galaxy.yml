---
# ansible-galaxy packs only what is below this file, so it is at the root, next to swarm_agent/.
# The links meta, playbooks, plugins and roles give the root the layout of a collection.
namespace: swarm
name: cluster
version: 0.14.0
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
repository: "" # the project has no public URL; set yours before you build for Galaxy or Automation Hub
# An operator's clone may hold secrets, so this is an allow-list written as exclusions ("manifest" would need
# distlib on the controller). Each row excludes the names that resemble an allowed one.
build_ignore: [
  "[!CLRcdmprs]*", "?", "??", "???",
  "C[!H]*", "CH[!A]*", "CHANGELOG.md?*",
  "L[!I]*", "LI[!C]*", "LICENSE?*",
  "R[!E]*", "RE[!A]*", "README.md?*",
  "c[!o]*", "co[!l]*", "col[!l]*", "coll[!e]*", "collect[!i]*", "collections[!/]*",
  "d[!o]*", "do[!c]*", "doc[!s]*", "docs[!/]*",
  "m[!e]*", "me[!t]*", "met[!a]*", "meta[!/]*",
  "p[!ly]*", "pl[!au]*", "pla[!y]*", "play", "play[!b]*", "playbook[!s]*", "playbooks[!/]*",
  "plu[!g]*", "plugin[!s]*", "plugins[!/]*",
  "py[!p]*", "pyp[!r]*", "pyproject.toml?*",
  "r[!eo]*", "re[!q]*", "req[!u]*", "requ[!i]*", "requirements[!.]*", "requirements.[!l]*",
  "ro[!l]*", "rol[!e]*", "role[!s]*", "roles[!/]*",
  "s[!w]*", "sw[!a]*", "swa[!r]*", "swarm", "swarm[!_]*", "swarm_[!a]*", "swarm_a[!g]*", "swarm_agent[!/]*",
  # Other collections that were installed into the clone.
  "collections/[!a]*", "collections/ansible_collections/[!s]*", "collections/ansible_collections/s[!w]*",
  # Inside the allowed directories.
  "*/.*", "*.backup", "*.key", "*.pem", "*/group_vars", "*/host_vars",
  # The folder "backups" in swarm_agent/data is source code.
  "[!s]*/backups", "swarm_agent/backups", "swarm_agent/*/*/backups",
  "swarm_agent/[!d]*/backups", "swarm_agent/d[!a]*/backups",
  "docs/design", "docs/images", "docs/*.json", "docs/*.yml", # swarm_agent/docs links to the other pages
  "*/cluster/galaxy.yml", "*/cluster/tests", "*/cluster/tools",
]
