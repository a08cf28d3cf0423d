# Runs the make targets of .ci/run and `make test-extra`, as separate jobs.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    name: make check
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: make check NO_TESTS=1

  test:
    name: make test-all
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-all
      minutes: 75
