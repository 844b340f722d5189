# What takes too long for every push, and what can break without a push.
name: weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # There is no lock file, so each run installs the newest releases that pyproject.toml allows.
  newest-dependencies:
    uses: ./.github/workflows/tests.yml

  campaign:
    strategy:
      fail-fast: false
      matrix:
        name: [crash, replication, quorum-simulator, sentinels, clusters, fuzz-c, asan, suite, test-interpreted, versions]
    uses: ./.github/workflows/debian.yml
    with:
      command: bash .ci/run peers && make campaign NAME=${{ matrix.name }}
      minutes: 300
