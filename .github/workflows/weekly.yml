name: Weekly checks

on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        target: [audit, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - if: matrix.target == 'audit'
        run: cargo install --locked cargo-deny@0.19.0
      - run: make ${{ matrix.target }}
      - if: failure() && matrix.target == 'fuzz'
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-failures
          path: testing/fuzz/artifacts

  # One job per stage, because a job may take at most six hours.
  long:
    strategy:
      fail-fast: false
      matrix:
        stage: [unit, doc, seeds, broker, differential, release, r3, static, operator, newest, e2e, demo, dist]
    uses: ./.github/workflows/test.yml
    with:
      long-stage: ${{ matrix.stage }}

  platforms:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo test --locked -p store --lib
      - run: cargo build --locked -p broker
      - name: Form a cluster of three servers
        run: |
          testing/demo/local.sh target/debug/myelin target/run > run.log &
          until grep 'is ready' run.log; do kill -0 $!; sleep 1; done
          kill $!

  docker:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: docker compose --file docs/examples/compose.yaml up --wait
      - run: docker build --target operator --tag operator . && docker run --rm operator --version
