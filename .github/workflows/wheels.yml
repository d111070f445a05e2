# Builds the files of a release, and keeps them as an artifact of the run. It publishes nothing.
name: wheels

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  pure:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6 # It reads .python-version.
      - run: make test-wheels
      - run: RESPRAFT_COMPILE=0 make release
      - uses: actions/upload-artifact@v4
        with:
          name: part-pure
          path: dist/respraft-*

  compiled:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # pyproject.toml has the versions of Python, and the tests of each wheel.
      - run: pipx run --spec 'cibuildwheel>=3.2,<4' cibuildwheel --output-dir dist
      - uses: actions/upload-artifact@v4
        with:
          name: part-${{ matrix.runner }}
          path: dist/respraft-*

  checksums:
    needs: [pure, compiled]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: part-*
          merge-multiple: true
      - run: sha256sum respraft-* > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: .
