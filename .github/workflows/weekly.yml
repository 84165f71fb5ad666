# Checks main as a release, and keeps the page of results.
name: Weekly

on:
  schedule:
    - cron: "41 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.script }}
    runs-on: ubuntu-24.04
    timeout-minutes: 350
    container:
      image: rust:1.95-bookworm
      # The checks create namespaces and mount file systems.
      options: --privileged --init
    strategy:
      fail-fast: false
      matrix:
        script: [release, soak]
    steps:
      - uses: actions/checkout@v4
        with:
          # Upgrades build the previous release.
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # The checkout belongs to the user of the runner, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt && ci/install
      # Without the published results, every check runs again.
      - run: rm -f docs/results.tsv && ci/${{ matrix.script }}
      - if: ${{ always() }}
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.script }}-${{ github.sha }}
          path: |
            docs/reference/results.md
            docs/results.tsv
            target/release-logs
            target/clients/logs
            target/etcd-suite/logs
            target/kubernetes/*.log
            target/soak/soak.*
