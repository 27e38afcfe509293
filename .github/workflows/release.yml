# Builds the files of a release and keeps them with the run. Nothing is published.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: crates/python/dist
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error

  platforms:
    uses: ./.github/workflows/platforms.yml

  manual:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install stable --profile minimal && rustup default stable
      - run: .ci/tool mdbook && PATH=$PATH:$PWD/target/tools/bin mdbook build docs
      # After mdBook, which empties the directory.
      - run: crates/playground/build docs/book
      - uses: actions/upload-artifact@v7
        with:
          name: playground
          path: docs/book/playground.html
          if-no-files-found: error
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: docs/book
          if-no-files-found: error
