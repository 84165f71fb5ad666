name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      # The oldest Rust that Cargo.toml allows.
      image: rust:1.95-bookworm
      # Tests create namespaces and mount file systems. The init process removes the processes that they have killed.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # ci/upgrade and ci/api/check build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to the user of the runner, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt && rustup target add aarch64-apple-darwin
      - run: .ci/run
