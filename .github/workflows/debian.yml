# Runs one make command as root on a fresh Debian that has only git, make and Go. The other workflows call it.
name: Debian

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments of make
        type: string
        required: true
      minutes:
        description: The time limit
        type: number
        required: true

permissions:
  contents: read

jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: debian:12
      # The tests create namespaces, cgroups, loop devices and mounts, and load kernel modules.
      options: --privileged --init --cgroupns=host
      volumes:
        - /dev:/dev
        - /lib/modules:/lib/modules:ro
        # The container's root is an overlay, which cannot hold the layers of another one.
        - /tmp
        - /var/tmp
        - /var/lib/vzcluster-lab
        - /var/cache/vzcluster
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
      - run: make ${{ inputs.arguments }}
