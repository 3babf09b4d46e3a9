---
services:
  master:
    image: $REGISTRY/redis
    restart: always
    command: redis-server --appendonly yes --repl-diskless-sync-delay 0
    environment: {TZ: $TZ}
  replica:
    image: $REGISTRY/redis
    restart: always
    command: redis-server --appendonly yes --repl-diskless-sync-delay 0 --replicaof master 6379 ${BAD:+--unknown-flag}
    environment: {TZ: $TZ}
    depends_on: [master]
  sentinel:
    image: $REGISTRY/redis
    restart: always
    command: redis-sentinel /etc/sentinel.conf
    volumes: ["./sentinel.conf:/etc/sentinel.conf"]
    environment: {TZ: $TZ}
    depends_on: [master, replica]
