# All checks are in .ci/run, so that a developer can run the same ones. See docs/testing.md.
name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "23 3 * * 1" # Weekly.
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 300 # With the stage `rare`.
    container:
      # .ci/tools names Debian's packages, and tests need its Redis 7.0.
      image: debian:12
      # --init reaps the children of killed nodes. Chaos runs need the capabilities to drop packets.
      options: >-
        --init --cap-add SYS_ADMIN --cap-add NET_ADMIN --cap-add SYS_PTRACE
        --shm-size 1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      LANG: C.UTF-8
    steps:
      - name: Install git, without which the checkout has no history
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # Upgrade tests run the code of earlier releases.
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: .ci/run
        timeout-minutes: 60
      - run: .ci/run rare
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'

  # The rest of the stage `release`. It uses the runner's Docker, so it cannot run in a container.
  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade starts from an earlier release.
          persist-credentials: false
      - uses: actions/setup-python@v6 # It reads .python-version.
      - run: make containers
        if: github.event_name == 'push' || github.event_name == 'pull_request'
      - run: make containers ARGS=--compiled
        if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
