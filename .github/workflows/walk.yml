# Runs random commands against real containers for an hour, and compares them with a model.
name: Random walk

on:
  schedule:
    - cron: "41 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  walk:
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-long PKG=./agent/e2e RUN='^TestRandomWalk' DURATION=1h
      minutes: 120
  docker:
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-long PKG=./agent/e2e RUN='^TestWalkWithDocker' DURATION=20m
      minutes: 60
