---
# Two networks, an override file, and upstream names that must resolve when nginx starts.
services:
  web:
    image: images.test/nginx
    networks: [front, back]
    configs: [{source: site, target: /etc/nginx/conf.d/default.conf}]
    environment: [RELEASE=release 1]
    depends_on: [api]
  api:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    hostname: backend
    networks:
      back: {aliases: [api.internal]}
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "data:/data"]
  debugger:
    image: images.test/absent
    profiles: [debug]
networks:
  front: {driver: bridge}
  back: {internal: true}
configs:
  site:
    content: |
      upstream pool { server api.internal; }
      server { listen 80; location / { proxy_pass http://backend; } }
volumes:
  data:
