# The suite on the real systems that `make platforms` can only emulate or build for, and on the newest Python.
name: platforms

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  compiled:
    strategy:
      fail-fast: false
      matrix:
        machine: [macos-15, ubuntu-24.04-arm, ubuntu-24.04]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make setup .venv/.stamps/test-tools PYTHON=python3.15
      - run: .venv/bin/python tests/campaigns/platforms/tour.py
      - run: make test-all GOSSAMER_TEST_REALISTIC=1 MODE=compiled JOBS=3 ARGS="-q -m 'not peers'"

  windows:
    runs-on: windows-2025
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - run: git config --global core.autocrlf false # test data is compared byte for byte
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: python -m pip install ".[ops,testing]" "pytest>=8.2" hypothesis
      - run: python tests/campaigns/platforms/tour.py
      - run: python -m pytest -q @tests/campaigns/platforms/windows-tests.txt
