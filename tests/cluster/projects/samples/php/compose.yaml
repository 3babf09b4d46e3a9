---
# nginx and PHP share the source folder. The configuration names the container.
services:
  web:
    image: images.test/nginx
    ports: ["${PORT}:80"]
    volumes:
      - ./site.conf:/etc/nginx/conf.d/default.conf
      - ./src:/var/www/html
    depends_on: [php]
  php:
    image: images.test/php
    container_name: site-php
    restart: unless-stopped
    expose: [9000]
    volumes:
      - ./src:/var/www/html
      - uploads:/var/www/uploads
volumes:
  uploads:
