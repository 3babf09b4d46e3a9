---
# nginx resolves a name of each network as it starts, and exits if one is unknown.
services:
  front:
    image: nginx:1
    command:
      - sh
      - -c
      - |
        cat >/etc/nginx/nginx.conf <<END
        pid /tmp/nginx.pid;
        events {}
        http {
          access_log off;
          server {
            location / { return 200 "front $RELEASE"; }
            location /api { proxy_pass http://api; }
            location /site { proxy_pass http://site; }
          }
        }
        END
        exec nginx -g 'daemon off;'
    depends_on: [api]
    networks: [default, proxy]
    labels:
      - traefik.enable=true
      - traefik.http.routers.front.rule=Host(`blog.test`)
      - traefik.http.services.front.loadbalancer.server.port=80
  api:
    image: nginx:1
    hostname: api
networks:
  proxy: {external: true}
