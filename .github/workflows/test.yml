# Tests of every change: what `make test` and `make lint` run.
name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/languages
      # It installs nextest in seconds, which Cargo would have to compile.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # As root, so that test-needs installs what is missing.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make test lint

  portable:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: make test-portable

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - run: cargo build --locked --package pillion
      # Most integration tests read /proc, so they run on Linux only.
      - name: A record survives SIGKILL
        run: |
          export PATH="$PWD/target/debug:$PATH"
          start() {
            pillion broker --data-dir "$RUNNER_TEMP/data" &
            broker=$!
            for _ in $(seq 100); do pillion topic list --timeout 1 && return; sleep 0.1; done
            return 1
          }
          start
          pillion topic create greetings
          echo hello | pillion produce greetings
          kill -9 "$broker"
          wait "$broker" || true
          start
          pillion consume greetings --from start --count 1 | grep hello
          kill "$broker"
