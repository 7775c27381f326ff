name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # New advisories appear without a commit.
    - cron: "17 3 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-latest
    # `make setup` installs tools from Debian. The system tests mount disks and create networks.
    container:
      image: rust:1.95-bookworm
      options: --init --privileged
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The history shows which system tests cover the change.
          fetch-depth: 0
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest,cargo-deny@0.19.0
      - run: apt-get update -qq && apt-get install -y -qq python3-venv
      - run: git config --global --add safe.directory '*'
      - run: .ci/run
        env:
          ASPEN_BASE: ${{ github.event_name == 'push' && github.event.before || '' }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: junit
          path: target/nextest/*/junit.xml

  advisories:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny@0.19.0
      - run: cargo deny --workspace check advisories
