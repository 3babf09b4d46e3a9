---
# Streaming replication. The replica finds the primary by its service name.
version: "3.8"
x-postgres: &postgres
  image: postgres:15
  user: postgres
  environment: {RELEASE: $RELEASE, PGDATA: /tmp/data, PGHOST: 127.0.0.1, PGPASSWORD: example}
  healthcheck: {test: pg_isready, interval: 3s, start_period: 2m}
services:
  primary:
    <<: *postgres
    command:
      - sh
      - -ec
      - |
        if [ ! -s $$PGDATA/PG_VERSION ]; then
          echo $$PGPASSWORD >/dev/shm/password
          initdb --no-sync --pwfile=/dev/shm/password
          echo 'host replication all samenet scram-sha-256' >>$$PGDATA/pg_hba.conf
        fi
        exec postgres -h '*' -k '' -c wal_keep_size=128MB
    volumes: ["primary:/tmp"]
    deploy:
      placement: {constraints: [node.labels.number == 2]}
  replica:
    <<: *postgres
    command:
      - sh
      - -ec
      - |
        until [ -s $$PGDATA/PG_VERSION ]; do
          pg_basebackup -h primary -D $$PGDATA --write-recovery-conf --checkpoint=fast --no-sync || sleep 1
        done
        exec postgres -h '*' -k ''
    volumes: ["replica:/tmp"]
    deploy:
      placement: {constraints: [node.labels.number != 2]}
volumes:
  primary:
  replica:
