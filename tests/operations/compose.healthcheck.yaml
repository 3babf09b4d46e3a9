---
# The release does not wait for a route's port.
services:
  web:
    healthcheck:
      test: [CMD, busybox, grep, -q, ":1F40 00000000:0000 0A", /proc/net/tcp]
      interval: 3s
      start_period: 1m
