# Runs ./check --all, which has everything that can be checked on Linux, and at night builds for the other platforms.
name: check

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # Every night: the long searches, the bounds of the benchmarks, the advisories.
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # One job for ./check --all, and at night or on request one more for each part of --long.
  plan:
    runs-on: ubuntu-24.04
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          parts=standard
          case $GITHUB_EVENT_NAME in schedule | workflow_dispatch) parts+=$'\n'$(./check --parts) ;; esac
          echo "parts=$(jq -Rcn '[inputs]' <<<"$parts")" >>"$GITHUB_OUTPUT"

  check:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.plan.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.part == 'standard' && 90 || 350 }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the last release is built from the history
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt && rustup default stable
      - uses: actions/cache@v6
        if: matrix.part == 'standard' # the builds of all parts would exceed the cache
        with:
          path: |
            ~/.cargo/registry
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
      - if: matrix.part == 'standard'
        run: ./check --all
      - if: matrix.part != 'standard'
        run: ./check --long ${{ matrix.part }}

  oldest-rust:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$rust" --profile minimal
          cargo "+$rust" check --locked --workspace

  platforms:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    uses: ./.github/workflows/platforms.yml
