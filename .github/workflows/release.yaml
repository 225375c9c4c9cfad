name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

env:
  REGISTRY: ghcr.io

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  linux:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: deploy/packages/release stamp "$GITHUB_REF_NAME" "$REGISTRY/$GITHUB_REPOSITORY"
      - run: sudo apt-get update && sudo apt-get install -y buildah dpkg-dev
      # Programs that were compiled on the runner itself would need its newer glibc.
      - run: deploy/packages/release compile
      - run: deploy/packages/release linux --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
        env:
          MAINTAINER: ${{ vars.MAINTAINER }}
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ runner.os }}-${{ runner.arch }}
          path: |
            dist/files
            dist/images
          if-no-files-found: error
          retention-days: 7

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: deploy/packages/release stamp "$GITHUB_REF_NAME" "$REGISTRY/$GITHUB_REPOSITORY"
      - run: rustup toolchain install
      - run: deploy/packages/release client
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ runner.os }}-${{ runner.arch }}
          path: |
            dist/files
            dist/images
          if-no-files-found: error
          retention-days: 7

  # Only this job may write, and it runs no build scripts of dependencies.
  publish:
    needs: [ci, linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - run: deploy/packages/release stamp "$GITHUB_REF_NAME" "$REGISTRY/$GITHUB_REPOSITORY"
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          path: dist
          merge-multiple: true
      - run: deploy/packages/release assemble
      - name: Publish
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$GH_TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin "$REGISTRY" <<<"$GH_TOKEN"
          deploy/packages/release publish
