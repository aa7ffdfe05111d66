name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian's packages as root, and create namespaces.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    env:
      XDG_CACHE_HOME: /var/cache/ci
      CI_NEEDS_ADVISORIES: 1
    steps:
      - uses: actions/checkout@v6
        with:
          # `.ci/lint` compares with an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - run: .ci/run --all

  # These jobs run on real machines what `.ci/platforms` only compiles or emulates.
  native:
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-15, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install --no-self-update --profile minimal 1.95 && rustup default 1.95
      - name: Test the engines and the client
        run: cargo test --locked --no-fail-fast -pstanchion-{system,disk,raft,wal,snap,bolt,mvcc,lease,watch,raftlog,store,client}
      - name: Test a cluster of three
        run: cargo build --locked --features cloud && .ci/platforms-cluster "$(mktemp -d)" "$PWD/target/debug/stanchion"
