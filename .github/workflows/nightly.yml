# Searches for hours with seeds and inputs that have never run, and keeps what fails.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    container: rust:1.95-bookworm
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: ring-1
            command: ci/search --jobs "$(nproc)" --failures 20 --from "$BASE" --minutes 240
          - name: ring-2
            command: cargo madsim run --jobs "$(nproc)" --failures 20 --from "$BASE" --seeds 100000
          - name: parsers
            command: cargo run -r -p holdfast-tests --bin fuzz -- --seed "$BASE" --minutes 8
    env:
      BASE: ${{ github.run_id }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # Recorded plans name their commit. The checkout belongs to the user of the runner, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # `ci/search` takes LLVM's tools from conda-forge.
      - if: ${{ matrix.name == 'ring-1' }}
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Search
        shell: bash
        run: ${{ matrix.command }} 2>&1 | tee search.log
      # The log has the command that repeats each failure at this commit.
      - if: ${{ !success() }}
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.name }}-${{ github.sha }}
          retention-days: 90
          path: |
            search.log
            target/sim/*/plan.toml
            tests/corpus

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: tools
          create-args: --override-channels --channel conda-forge cargo-deny=0.19.0
          init-shell: none
      - run: micromamba run --name tools cargo-deny --locked check advisories
