---
# Servers and sentinels announce their own addresses. There are no volumes: only replication keeps the data.
version: "3.8"
services:
  server:
    image: redis:7
    hostname: "redis{{.Task.Slot}}"
    environment: {RELEASE: $RELEASE}
    command:
      - sh
      - -c
      - |
        start="redis-server --protected-mode no --repl-diskless-sync-delay 0 --replica-announce-ip $$(hostname -i)"
        while :; do
          set -- $$(redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main)
          if [ -z "$$1" ]; then
            [ $$(hostname) = redis1 ] && exec $$start
          elif timeout 2 redis-cli -h $$1 ping; then
            exec $$start --replicaof $$1 6379
          fi
          sleep 1
        done
    healthcheck:
      test: "redis-cli role | grep -Ex 'master|connected'"
      interval: 3s
      retries: 10  # a replica is not connected during a failover, which takes 5 s or more
      start_period: 2m
    deploy:
      replicas: 3
      # Sentinels discover new replicas every 10 s.
      update_config: {parallelism: 1, delay: 12s}
  sentinel:
    image: redis:7
    environment: {RELEASE: $SENTINEL_RELEASE, SLOT: "{{.Task.Slot}}"}
    command:
      - sh
      - -c
      - |
        while [ -z "$$1" ]; do
          sleep 1
          set -- $$(timeout 2 redis-cli -h sentinel -p 26379 sentinel get-master-addr-by-name main ||
            redis-cli -h redis1 config get replica-announce-ip | grep '^[0-9]')
        done
        cat >sentinel.conf <<END
        sentinel myid $$(printf %040d $$SLOT)
        sentinel announce-ip $$(hostname -i)
        sentinel monitor main $$1 6379 2
        sentinel down-after-milliseconds main 5000
        sentinel failover-timeout main 10000
        END
        exec redis-server sentinel.conf --sentinel
    healthcheck:
      test: redis-cli -p 26379 ping
      interval: 3s
      start_period: 2m
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
