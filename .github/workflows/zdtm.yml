# Takes the programs of CRIU's own test suite through migrations and suspends.
name: CRIU's tests

on:
  schedule:
    - cron: "29 2 * * 5"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  zdtm:
    strategy:
      fail-fast: false
      matrix:
        mode: [migration, post-copy, suspend]
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-long PKG=./agent/e2e/zdtm RUN=ZDTM/${{ matrix.mode }}
      minutes: 60
