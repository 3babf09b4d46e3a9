---
collections:
  # Replace the placeholder with the URL from which you cloned swarm-agent, and "main" with a commit.
  - name: REPLACE_WITH_THE_GIT_URL
    type: git
    version: main
