# The stages of .ci/run. Lint needs no peers and no compiled build, so it comes first; the others run side by side.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
          cache: pip
      - uses: actions/setup-node@v6
        with:
          node-version-file: .node-version
      - run: make check docs

  stage:
    needs: lint
    strategy:
      matrix:
        stage: [readme installs, versions, builds campaigns, changed compiled sources]
    uses: ./.github/workflows/debian.yml
    with:
      command: bash .ci/run ${{ matrix.stage }}
