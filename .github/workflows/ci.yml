# Checks each change, and runs the named suites each week. See "Which check to run" in CONTRIBUTING.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

# A new commit cancels the run of its pull request. Each push to main gets its own result.
concurrency:
  group: ci-${{ github.event_name }}-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true

jobs:
  quick:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env: &toolchain
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - &checkout
        uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - &rust-cache
        uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo fmt --all --check
      - run: cargo clippy --workspace --all-targets --features cmtp-tests/tools --locked -- -D warnings
      - run: cargo test --locked

  # This runner has Apple silicon.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    env: *toolchain
    steps:
      - *checkout
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - *rust-cache
      - run: cargo demo
      - run: cargo test --locked

  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # tests/install uses Debian's packages. The tests need root, loop devices, network namespaces and the kernel keyring.
    container: &debian
      # The suite verifier-bytes needs the version that cmtp-client/browser/build names.
      image: docker.io/library/rust:1.95.0-bookworm
      options: --init --privileged --volume /dev:/dev
    steps:
      - *checkout
      # Debian's Go and Node.js are too old.
      - &go
        uses: actions/setup-go@v6
        with:
          go-version: "1.26"
          cache: false
      - &node
        uses: actions/setup-node@v6
        with:
          node-version: 20
      - &micromamba
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - &requirements
        name: Install the other requirements
        run: |
          apt-get update
          apt-get install --yes python3-dev python3-venv
          rustup component add clippy rustfmt
          # The runner's user owns the checkout.
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The compiled dependencies. tests/install fetches the other programs on each run.
      - &restore
        id: cache
        uses: actions/cache/restore@v4
        with:
          path: &cached |
            /usr/local/cargo/registry/cache
            /usr/local/cargo/registry/index
            ~/.cache/cmtp/target/debug/.fingerprint
            ~/.cache/cmtp/target/debug/build
            ~/.cache/cmtp/target/debug/deps
          key: check-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml', '.github/workflows/ci.yml') }}
      - name: Check
        run: .ci/run
      - name: Remove this project's crates from the build
        if: &saves github.ref == 'refs/heads/main' && steps.cache.outputs.cache-hit != 'true'
        run: cargo clean --workspace --locked --target-dir ~/.cache/cmtp/target
      - if: *saves
        uses: actions/cache/save@v4
        with:
          path: *cached
          key: ${{ steps.cache.outputs.cache-primary-key }}

  # The suites that a plain tests/run leaves out. Two of them test nothing.
  list:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - *checkout
      - id: list
        shell: bash
        run: |
          suites=$(tests/run --list | jq --null-input --raw-input --compact-output '
            [inputs | capture("^(?<name>\\S+) +\\((with --all|only when named)\\)").name] - ["environment", "screenshot"]')
          echo "suites=$suites" >>"$GITHUB_OUTPUT"

  suite:
    needs: list
    strategy:
      fail-fast: false
      # Leaves runners for pull requests.
      max-parallel: 10
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    runs-on: ubuntu-24.04
    # GitHub ends a job after six hours.
    timeout-minutes: 350
    container: *debian
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The suite cluster-upgrade builds the last release.
          fetch-depth: 0
      - *go
      - *node
      - *micromamba
      - *requirements
      - *restore
      - name: Run the suite
        env:
          SUITE: ${{ matrix.suite }}
        run: tests/run "$SUITE"
