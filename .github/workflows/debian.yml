# Runs one command in a checkout on Debian 12, for the other workflows.
name: debian

on:
  workflow_call:
    inputs:
      command: { type: string, required: true }
      minutes: { type: number, default: 60 }

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: debian:12
      # The partition and pod tests create network namespaces; daemonized servers need a parent that reaps them.
      options: --privileged --init
    steps:
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests run earlier releases from the history, and the stage `changed` needs the first parent
      - uses: actions/cache@v5
        with:
          path: ~/.cache/gossamer/build
          key: build-${{ github.sha }}
          restore-keys: build-
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: ${{ inputs.command }}
