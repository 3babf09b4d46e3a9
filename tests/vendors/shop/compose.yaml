---
x-swarm-backup:
  target: offsite
  host_paths: [/srv/exports]
x-app: &app
  build: {context: app, args: {BASE: $REGISTRY/python}}
  restart: always
services:
  web:
    <<: *app
    command: web
    volumes: ["./uploads:/uploads", "./templates:/templates:ro"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      update_config: {order: start-first}
      labels:
        swarm-agent.http.hosts: shop.internal
        swarm-agent.http.redirect-from: www.shop.internal
        swarm-agent.http.auth: secret:staff
        swarm-agent.http.port: "8000"
  worker:
    <<: *app
    command: worker
    volumes: ["./uploads:/uploads", "thumbnails:/thumbnails"]
  stats:
    <<: *app
    command: stats
    volumes: ["stats:/stats", "/srv/exports:/exports"]
  migrate:
    <<: *app
    command: migrate
    restart: "no"
    depends_on:
      db: {condition: service_healthy}
  invoices:
    <<: *app
    command: invoices $OUTSIDE
    restart: "no"
    deploy:
      mode: replicated-job
      labels: {swarm-agent.schedule: "* * * * *"}
  db:
    image: $REGISTRY/mariadb
    restart: always
    environment:
      MARIADB_ROOT_PASSWORD: root-password
      MARIADB_DATABASE: shop
      MARIADB_USER: shop
      MARIADB_PASSWORD: shop-password
    healthcheck: {test: mariadb -h 127.0.0.1 -ushop -pshop-password -e "select 1", interval: 5s}
    volumes: ["db:/var/lib/mysql"]
volumes:
  db:
  stats:
  thumbnails:
