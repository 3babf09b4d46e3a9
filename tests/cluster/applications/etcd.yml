---
# A static cluster: each member is named by its slot.
version: "3.8"
services:
  member:
    image: etcd:3.4
    hostname: "etcd{{.Task.Slot}}"
    environment:
      RELEASE: $RELEASE
      ETCD_NAME: "etcd{{.Task.Slot}}"
      ETCD_DATA_DIR: /data/etcd
      ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
      ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
      ETCD_INITIAL_ADVERTISE_PEER_URLS: "http://etcd{{.Task.Slot}}:2380"
      ETCD_ADVERTISE_CLIENT_URLS: "http://etcd{{.Task.Slot}}:2379"
      ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
    volumes: ["data:/data"]
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 1}
      update_config: {parallelism: 1, delay: 3s}
volumes:
  data: {name: "etcd-{{.Task.Slot}}"}
