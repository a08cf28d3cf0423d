# Runs everything that `make test-all` leaves out.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # A job may take six hours, so the tests are divided by the first letter of their names. The last pattern matches all
  # names that the others do not, including those of fuzz tests and examples.
  long:
    strategy:
      fail-fast: false
      matrix:
        tests: ["^Test[A-C]", "^Test[D-O]", "^Test[^A-O]|^[^T]"]
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-long RUN='${{ matrix.tests }}' DURATION=30m
      minutes: 355

  kernels:
    strategy:
      fail-fast: false
      matrix:
        release: [bookworm, trixie]
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-kernels KERNELS=${{ matrix.release }}
      minutes: 240

  # test-race also covers the unit tests of the packages that need root. Without CI, test may skip what needs root.
  unprivileged:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: env -u CI make test test-race

  # The sizes are small and the machine is shared, so this only checks that every benchmark runs.
  benchmarks:
    uses: ./.github/workflows/debian.yml
    with:
      arguments: bench-all ARGS='-n 1 -shrink 20 -baseline bin/vzcluster'
      minutes: 90
