# The suites that are too slow for every change, or need more tools. tests/README.md describes them.
name: slow

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    name: make ${{ matrix.make }}
    strategy:
      fail-fast: false
      matrix:
        make:
          - test-all PART=1/3
          - test-all PART=2/3
          - test-all PART=3/3
          - browser-tests
          - test-workers
          - trace-tests
          - test-s3
          - test-postgres VERSIONS="13 14"
          - test-postgres VERSIONS=17
          - test-postgres VERSIONS=18
          - test-postgres VERSIONS=19
          - test-patroni
          - test-growth PILLION=target/release/pillion
          - dist test-packages PILLION=target/release/pillion
          - test-year SEEDS=0..25 JOBS=3
          - test-year SEEDS=25..50 JOBS=3
          - test-year SEEDS=50..75 JOBS=3
          - test-year SEEDS=75..100 JOBS=3
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/languages
      # The targets install rclone, etcd and pg_upgrade with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - if: contains(matrix.make, 'target/release')
        run: make build
      # As root, so that test-needs installs what is missing, and tests can mount file systems and create cgroups.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make test-needs ${{ matrix.make }}

  kubernetes:
    name: make test-kubernetes
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/languages
      # The runner has Docker, kind and kubectl. This is the oldest Helm that reads a project's file.
      - uses: azure/setup-helm@v5
        with:
          version: v3.17.3
      - run: make kubernetes
      - run: tests/kubernetes/kind.sh make test-kubernetes
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: kubernetes-logs
          path: /tmp/pillion-test-*
