# Builds and tests the release files on each platform, and attaches them to the run as the artifact
# `release`. Publishes nothing. RELEASING.md states which platforms have been run.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    name: ${{ matrix.platform }}
    strategy:
      fail-fast: false
      matrix:
        include:
          # The container, not the runner, determines the oldest glibc that the files support.
          - { platform: linux-x86-64, runner: ubuntu-24.04, container: "rust:1.95-bookworm" }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm, container: "rust:1.95-bookworm" }
          - { platform: macos-x86-64, runner: macos-15-intel }
          - { platform: macos-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    container: ${{ matrix.container }}
    timeout-minutes: 240
    env:
      MACOSX_DEPLOYMENT_TARGET: "11.0"
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - if: runner.os == 'macOS'
        uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - if: runner.os == 'Linux'
        run: |
          apt-get update -qq && apt-get install -y -qq python3-venv
          git config --global --add safe.directory "$PWD"
      - run: rustup toolchain install
      - run: make release
      - uses: actions/upload-artifact@v4
        with:
          name: files-${{ matrix.platform }}
          path: target/artifacts
          if-no-files-found: error

  collect:
    needs: build
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: files-*
      # Every platform packages the same crates, so one copy is kept.
      - name: Merge the files and their checksums
        run: |
          mkdir release
          for platform in files-*; do
            (cd "$platform" && sha256sum --check SHA256SUMS)
            cp "$platform"/aspen* release
          done
          cd release && sha256sum aspen* > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: release
