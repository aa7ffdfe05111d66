name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # What `.ci/run` shortens, at full size and with random seeds.
  full:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: judges
            run: CRASH_SECONDS=1800 CLUSTER_SECONDS=180 tests/conformance/run
          # By default, these judges start no further test after a minute. Four hours fit into the job.
          - name: suites
            run: >-
              CONFORMANCE_LANES=4 ETCD_TESTS_SECONDS=14400 PROXY_SECONDS=14400 ROBUSTNESS_SECONDS=14400 KUBERNETES_SECONDS=14400
              tests/conformance/run etcd-tests proxy robustness kubernetes
          - name: twin
            run: tests/conformance/run twin
          - name: measurements
            run: CONFORMANCE_LANES=1 tests/conformance/run failover catchup
          - name: fuzz
            run: fuzz/run -t 300
          - name: soak
            run: ./soak -m 60
          - name: platforms
            run: CI_PLATFORMS=all .ci/run platforms
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1.95-bookworm
      options: --privileged
    env:
      XDG_CACHE_HOME: /var/cache/ci
      DEBIAN_FRONTEND: noninteractive
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: ./.github/actions/tools
      - run: ${{ matrix.run }}
