# Builds the files for macOS, Windows and Alpine, and takes a lock with each. The other two workflows call this.
name: platforms

on:
  workflow_call:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { system: macos, runner: macos-15, target: aarch64-apple-darwin }
          - { system: macos, runner: macos-15-intel, target: x86_64-apple-darwin }
          - { system: windows, runner: windows-2025, target: x86_64-pc-windows-msvc }
          - { system: alpine, runner: ubuntu-24.04, target: x86_64-unknown-linux-musl, policy: musllinux_1_2 }
          - { system: alpine, runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-musl, policy: musllinux_1_2 }
    name: ${{ matrix.target }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: mkdir dist archive # a build in a container would create dist as root

      - name: Build the Python package
        uses: PyO3/maturin-action@v1
        with:
          target: ${{ matrix.target }}
          manylinux: ${{ matrix.policy }}
          args: --release --locked --out dist --manifest-path crates/python/Cargo.toml
      - name: Build the command
        if: matrix.system != 'windows'
        uses: PyO3/maturin-action@v1
        with:
          target: ${{ matrix.target }}
          manylinux: ${{ matrix.policy }}
          args: --release --locked --out dist --manifest-path crates/cli/Cargo.toml
      - name: Archive the command
        if: matrix.system != 'windows'
        run: |
          unzip -j dist/quorumlock_cli-*.whl '*.data/scripts/quorumlock' -d archive
          chmod +x archive/quorumlock
          cp LICENSE-* archive
          # The runner has no musl, so this also shows that the command for Alpine is static.
          name=$(archive/quorumlock --version | awk 'NR == 1 { print $1 "-" $2 }')-${{ matrix.target }}
          cp -R archive "$name"
          tar -cJf "dist/$name.tar.xz" "$name"

      - name: Smoke test on macOS
        if: matrix.system == 'macos'
        run: |
          brew install redis
          pip install --no-index --find-links dist 'quorumlock[cli]'
          python tests/platforms/smoke.py quorumlock
          ./quickstart archive/quorumlock
      - name: Smoke test on Windows
        if: matrix.system == 'windows'
        run: |
          pip install --no-index --find-links dist 'quorumlock[cli]'
          python tests/platforms/smoke.py
      - name: Smoke test on Alpine
        if: matrix.system == 'alpine'
        run: |
          docker run --rm --init --volume "$PWD:/source:ro" --workdir /source python:3.11-alpine sh -ec "
            apk add redis
            pip install --no-index --find-links dist 'quorumlock[cli]'
            python tests/platforms/smoke.py quorumlock"

      - name: Write checksums
        working-directory: dist
        run: openssl sha256 -r quorumlock* >SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ matrix.target }}
          path: dist
          if-no-files-found: error
