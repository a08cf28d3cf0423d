# Takes the programs of the catalog through each operation, with the packages that Debian has today.
name: Catalog

on:
  schedule:
    - cron: "43 2 * * 3"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  programs:
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4]
    uses: ./.github/workflows/debian.yml
    with:
      arguments: catalog ARGS='-part ${{ matrix.part }}/4'
      minutes: 90

  machines:
    strategy:
      fail-fast: false
      matrix:
        suite: [bookworm, trixie]
        programs: ["nginx|redis|wireguard", "postgresql|powerdns|postfix"]
    uses: ./.github/workflows/debian.yml
    with:
      arguments: catalog ARGS="-qemu -suite ${{ matrix.suite }} -run '${{ matrix.programs }}'"
      minutes: 180
