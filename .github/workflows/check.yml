---
# Lint, the quick tests and the site. .ci/run adds the tests that need a Docker Engine and a whole machine.
name: Check

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  check:
    runs-on: ubuntu-latest
    container:
      image: docker.io/library/python:3.15-slim-trixie
      options: --init  # reaps the processes that tests leave without a parent
    timeout-minutes: 45
    steps:
      - name: Install the programs that lint and the quick tests need
        run: |
          apt-get update -q
          apt-get install -q -y --no-install-recommends \
            ca-certificates git openssh-client openssl python3 python3-venv shellcheck
          git config --system --add safe.directory '*'

      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # tests read released commits
          persist-credentials: false

      - run: ./run check

      - run: ./run docs
