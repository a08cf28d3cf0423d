# Tests a tagged commit, builds its release, and publishes it. docs/internals/releasing.md explains how to release.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

# Each release takes over the packages of the one before it.
concurrency: release

jobs:
  test:
    name: make test-all
    uses: ./.github/workflows/debian.yml
    with:
      arguments: test-all
      minutes: 75

  release:
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release
    permissions:
      contents: write
    container:
      image: debian:12 # a package that is built here runs on Debian 12 and 13
    env:
      GH_REPO: ${{ github.repository }}
      GNUPGHOME: /tmp/gnupg
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates gh git gpg gpg-agent make
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      # go.mod names the oldest Go that works. A release needs the security fixes of the newest one.
      - uses: actions/setup-go@v5
        with:
          go-version: 1.26.x
          check-latest: true
          cache: false
      - name: Download the packages of the previous release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          count=$(gh api "repos/$GH_REPO/releases" --jq 'map(select(.draft or .prerelease | not)) | length')
          if [ "$count" != 0 ]; then
            gh release download --dir /tmp/previous --pattern '*.deb' --pattern 'SHA256SUMS*' --pattern Release
            echo PREVIOUS=/tmp/previous >>"$GITHUB_ENV"
          fi
      - name: Import the signing key
        env:
          SIGNING_KEY: ${{ secrets.RELEASE_SIGNING_KEY }}
        run: |
          mkdir -m 700 "$GNUPGHOME"
          printenv SIGNING_KEY | gpg --batch --import
          echo "KEY=$(gpg --list-secret-keys --with-colons | grep -m 1 ^fpr: | cut -d : -f 10)" >>"$GITHUB_ENV"
      - run: make release URL="$GITHUB_SERVER_URL/$GH_REPO/releases/latest/download"
      # gh publishes the release only after it has uploaded all files.
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" --title "vzcluster ${GITHUB_REF_NAME#v}" \
            --notes "See the [changelog]($changelog). The signing key is $KEY." dist/release/*
