# Wheels for every platform, on request and for each release: compiled where mypyc compiles (Linux and macOS), and one of
# plain Python for everything else. What is built, and how each wheel is tried, stands in pyproject.toml ([tool.cibuildwheel]).
name: wheels

on:
  workflow_dispatch:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/tests.yml

  compiled:
    runs-on: ${{ matrix.machine }}
    strategy:
      fail-fast: false
      matrix:
        machine: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the release step looks up the commit of the proof
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - if: github.ref_type == 'tag'
        run: python -m buildtools.release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      - run: python -m pip install "cibuildwheel>=3,<5"
      - run: python -m cibuildwheel --output-dir wheelhouse
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-${{ matrix.machine }}
          path: wheelhouse/*.whl

  plain:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the release step looks up the commit of the proof
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - if: github.ref_type == 'tag'
        run: python -m buildtools.release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      - run: make dist ARGS=--plain
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-plain
          path: dist/*

  windows:
    needs: plain
    runs-on: windows-2025
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v8
        with:
          name: wheels-plain
          path: wheelhouse
      - run: python -m pip install redis (Get-Item wheelhouse/*.whl)
      - run: python tools/try_wheel.py

  publish:
    if: github.event_name == 'push'
    needs: [tests, compiled, plain, windows]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: wheelhouse
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheelhouse
