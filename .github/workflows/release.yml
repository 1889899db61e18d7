name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  IMAGES: broker broker-root operator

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
      - name: Check that the tag is the version of the programs and charts
        run: |
          version=${GITHUB_REF_NAME#v}
          grep -Fx "version = \"$version\"" Cargo.toml
          grep -Fx "  natsImage: myelin/broker:$version" charts/operator/values.yaml
          for chart in charts/*/Chart.yaml; do
            grep -Fx "version: $version" "$chart"
            grep -Fx "appVersion: $version" "$chart"
          done
      - name: Point the chart at the published images
        run: |
          sed -i -E "s#(repository|natsImage): myelin/#\1: ghcr.io/${GITHUB_REPOSITORY,,}/#" charts/operator/values.yaml
      - name: Point the alerts at the runbooks of this release
        run: |
          sed -i "s#^\( *\)runbook: #\1runbook_url: $GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/#" charts/operator/files/alerts.yaml
      - uses: actions/setup-go@v6
        with:
          go-version-file: testing/tools/go.mod
          cache: false
      - run: rustup toolchain install
      - run: make dist
      - name: Run the images
        run: |
          for image in $IMAGES; do
            docker load --input target/dist/"$image"-image-*.tar
            docker run --rm "myelin/$image:${GITHUB_REF_NAME#v}" --version
          done
      - uses: actions/upload-artifact@v7
        with:
          name: dist-${{ runner.arch }}
          path: target/dist

  publish:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      GH_REPO: ${{ github.repository }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: dist-*
      - name: Push the images and charts
        run: |
          registry=ghcr.io/${GITHUB_REPOSITORY,,} version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for image in $IMAGES; do
            name=$registry/$image:$version
            for arch in amd64 arm64; do
              docker load --input dist-*/"$image-image-$version-linux-$arch.tar"
              docker tag "myelin/$image:$version" "$name-$arch"
              docker push "$name-$arch"
            done
            docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"
          done
          for chart in dist-X64/*.tgz; do helm push "$chart" "oci://$registry/charts"; done
      - name: Create the release
        run: |
          mkdir release
          cp dist-*/myelin-*.tar.gz dist-X64/*.tgz dist-X64/install.yaml release
          (cd release && sha256sum -- *) > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes release/* SHA256SUMS
