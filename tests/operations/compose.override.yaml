---
# Adds a standby, backups, a secret and a frequent job to examples/notes.
services:
  web:
    secrets: [token]
    deploy:
      labels:
        swarm-agent.secrets: track

  report:
    deploy:
      labels:
        swarm-agent.schedule: "*/2 * * * *"

  db:
    deploy:
      labels:
        swarm-agent.volume.standbys: "1"
        swarm-agent.volume.replication-interval: 15s
        swarm-agent.volume.backup.target: offsite
        swarm-agent.volume.backup.consistency: dump
        swarm-agent.volume.backup.command: pg_basebackup -U postgres -D - -F tar -X fetch -c fast
        swarm-agent.volume.backup.restore-command: tar -x

secrets:
  token: {external: true}
