---
managers:
  hosts:
    staging-1.example.org:
workers:
  hosts:
    staging-2.example.org:
