---
# create.yml adds the hosts.
managers:
workers:
