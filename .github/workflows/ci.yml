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
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - id: list
        shell: bash
        run: .ci/run --all --list | jq -Rnr '"names=\([inputs])"' >> "$GITHUB_OUTPUT"

  # Each group has a machine of its own here, so all of them run for every change.
  check:
    name: ${{ matrix.name }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        name: ${{ fromJSON(needs.list.outputs.names) }}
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
          # ci/upgrade builds the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to the user of the runner, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt && rustup target add aarch64-apple-darwin
      - name: Cache the tools, the server of the previous release, and the builds of Go
        uses: actions/cache@v4
        with:
          path: |
            ~/.cache/holdfast/tools
            ~/.cache/go-build
          key: tools-${{ matrix.name }}-${{ hashFiles('ci/install', 'ci/tools.sh') }}
      - name: Cache the compiled libraries
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run ${{ matrix.name }}

  # One result for a rule that protects the branch. A skipped job would count as passed.
  ci:
    needs: check
    if: ${{ always() }}
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    env:
      RESULT: ${{ needs.check.result }}
    steps:
      - run: test "$RESULT" = success
