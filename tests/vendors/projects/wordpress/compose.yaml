---
services:
  db:
    image: $REGISTRY/mariadb
    restart: always
    volumes: ["db_data:/var/lib/mysql"]
    environment:
      TZ: $TZ
      MYSQL_ROOT_PASSWORD: root-password
      MYSQL_DATABASE: wordpress
      MYSQL_USER: wordpress
      MYSQL_PASSWORD: good
  wordpress:
    image: $REGISTRY/wordpress
    restart: always
    ports: ["8001:80"]
    environment:
      TZ: $TZ
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${BAD:-good}
      WORDPRESS_DB_NAME: wordpress
    deploy:
      labels:
        swarm-agent.http.hosts: wordpress.internal
        swarm-agent.http.port: "80"
volumes:
  db_data:
