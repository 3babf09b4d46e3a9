---
x-environment: &environment
  TZ: $TZ
  ETCD_DATA_DIR: /etcd-data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
x-member: &member
  image: $REGISTRY/etcd
  restart: always
  command: etcd ${BAD:+--unknown-flag}
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    timeout: 5s
    retries: 3
services:
  etcd1:
    <<: *member
    volumes: ["data1:/etcd-data"]
    environment:
      <<: *environment
      ETCD_NAME: etcd1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd1:2379
  etcd2:
    <<: *member
    volumes: ["data2:/etcd-data"]
    environment:
      <<: *environment
      ETCD_NAME: etcd2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd2:2379
  etcd3:
    <<: *member
    volumes: ["data3:/etcd-data"]
    environment:
      <<: *environment
      ETCD_NAME: etcd3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd3:2379
volumes:
  data1:
  data2:
  data3:
