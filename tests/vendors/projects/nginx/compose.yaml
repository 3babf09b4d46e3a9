---
services:
  proxy:
    image: $REGISTRY/nginx
    restart: always
    ports: ["8002:80"]
    volumes: ["./default.conf:/etc/nginx/conf.d/default.conf:ro"]
    depends_on: [app]
    deploy:
      labels:
        swarm-agent.http.hosts: nginx.internal
        swarm-agent.http.port: "80"
  app:
    image: $REGISTRY/python
    restart: always
    command: python3 /app.py ${BAD:+--crash}
    environment: {TZ: $TZ}
    volumes: ["./app.py:/app.py:ro", /var/lib/app]
