---
x-swarm-backup: offsite
x-app: &app
  image: $REGISTRY/python
  volumes: ["./shop.py:/shop.py:ro", "uploads:/uploads"]
  environment: {NODE: "{{.Node.Hostname}}"}
  restart: always
services:
  front:
    image: $REGISTRY/nginx
    restart: always
    depends_on: [web]
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf"]
    deploy:
      labels:
        swarm-agent.http.hosts: shop.internal
        swarm-agent.http.port: "80"
  web:
    <<: *app
    command: python3 /shop.py web
    depends_on: [db, redis]
    deploy:
      replicas: 2
  worker:
    <<: *app
    command: python3 /shop.py worker
  db:
    image: $REGISTRY/postgres:15
    restart: always
    environment: {POSTGRES_PASSWORD: shop-password}
    healthcheck: {test: pg_isready -h 127.0.0.1 -U postgres, interval: 5s}
    volumes: ["db:/var/lib/postgresql/data"]
  redis:
    image: $REGISTRY/redis
    restart: always
    command: redis-server --appendonly yes --appendfsync always
volumes:
  db:
  uploads:
