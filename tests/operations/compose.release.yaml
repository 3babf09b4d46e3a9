---
# The release restarts a migration that has completed, so no deployment would end.
services:
  migrate:
    restart: "no"
