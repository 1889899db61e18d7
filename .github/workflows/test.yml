name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      long-stage:
        description: A stage of `make test-long` to run instead of the short tiers
        type: string

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.long-stage && 360 || 120 }}
    env:
      CARGO_INCREMENTAL: 0
      GOALS: ${{ inputs.long-stage && 'test-long' || 'setup test test-system test-sample' }}
      STAGES: ${{ inputs.long-stage }}
    steps:
      - name: Free disk space, since a runner guarantees only 14 GB
        run: |
          sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
          df -h .
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # Upgrade tests build the last release from the history.
          fetch-depth: 0
      - uses: actions/cache@v5
        with:
          path: |
            ~/.cache/myelin
            ~/.cargo/registry/cache
          key: tools-${{ inputs.long-stage }}-${{ hashFiles('Cargo.lock', 'testing/install.sh', 'testing/tools/*', 'testing/kubernetes/**') }}
      - uses: actions/setup-go@v6
        with:
          go-version-file: testing/tools/go.mod
          cache: false
      - run: rustup toolchain install
      # Root installs packages and starts the local Kubernetes, whose programs come through conda.
      - run: |
          read -ra goals <<< "$GOALS"
          sudo --preserve-env env "HOME=$HOME" "PATH=$PATH:$CONDA/condabin:/usr/sbin" make --keep-going "${goals[@]}"
      - name: Report the disk space, and make root's files readable for the cache
        if: always()
        run: |
          df -h .
          sudo chown -R "$USER" ~/.cache ~/.cargo
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: test-logs-${{ inputs.long-stage || 'all' }}
          path: target/test-logs
