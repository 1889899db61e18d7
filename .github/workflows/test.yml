name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      CARGO_TARGET_DIR: ${{ github.workspace }}/target
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version-file: testing/tools/go.mod
          cache: false
      - run: rustup toolchain install
      # Root installs packages and starts the one-node Kubernetes, whose programs come through conda.
      - run: sudo --preserve-env env "HOME=$HOME" "PATH=$PATH:$CONDA/condabin:/usr/sbin" .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-logs
          path: target/test-logs
