---
services:
  web:
    ports: ["${PORT}:80"]
