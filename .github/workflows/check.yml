# Everything that has to hold is in ./check; this only runs it.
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
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 350 || 90 }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the last release is built from the history
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install stable --profile minimal --component clippy,rustfmt && rustup default stable
      - uses: actions/cache@v6
        with:
          path: |
            ~/.cargo/registry
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock') }}
      - if: github.event_name != 'schedule'
        run: ./check
      - if: github.event_name == 'schedule'
        run: ./check --long

  oldest-rust:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: |
          rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$rust" --profile minimal
          cargo "+$rust" check --locked --workspace
