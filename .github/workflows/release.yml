name: Release

on:
  push:
    tags: ["v*"]
  # A trial without a tag: it builds, and publishes only to a local registry.
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  # Not every runner has Helm 4 or conda.
  HELM: helm.sh/helm/v4/cmd/helm@v4.2.0
  TAG: ${{ github.event_name == 'push' && github.ref_name || '' }}
  SOURCE: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}

jobs:
  test:
    uses: ./.github/workflows/test.yml

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: testing/tools/go.mod
          cache: false
      - run: go install "$HELM"
      - run: rustup toolchain install
      - run: REGISTRY=ghcr.io/${GITHUB_REPOSITORY,,} make dist
      - name: Run the images
        run: |
          for archive in target/dist/*-image-*.tar; do
            docker run --rm "$(docker load --quiet --input "$archive" | sed 's/.* //')" --version
          done
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist

  rehearse:
    strategy:
      matrix:
        stage: [static, dist]
    uses: ./.github/workflows/test.yml
    with:
      long-stage: ${{ matrix.stage }}

  publish:
    if: github.event_name == 'push'
    needs: [test, build, rehearse]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: testing/tools/go.mod
          cache: false
      - run: go install "$HELM"
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
      - name: Push the images and charts
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          testing/packaging/publish.sh "ghcr.io/${GITHUB_REPOSITORY,,}" dist-X64 dist-ARM64
      - name: Create the release
        run: |
          mkdir release
          cp dist-*/myelin-*.tar.gz dist-X64/*.tgz dist-X64/install.yaml release
          (cd release && sha256sum -- *) > SHA256SUMS
          gh release create "$TAG" --verify-tag --notes-file dist-X64/NOTES.md release/* SHA256SUMS
