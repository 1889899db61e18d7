#!/usr/bin/env bash
# Writes the release files: binaries, image archives, charts, install.yaml and checksums.
#
#   dist.sh BINARY_DIRECTORY OUTPUT_DIRECTORY
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 BINARY_DIRECTORY OUTPUT_DIRECTORY" >&2; exit 2; }
binaries=$(realpath "$1") output=$(realpath -m "$2")
cd "$(dirname "$0")/../.."

helm=$(testing/tools/build.sh)/helm
version=$(sed -n 's/^appVersion: //p' charts/operator/Chart.yaml)
suffix=$version-linux-$(go env GOARCH)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
files=$scratch/files
mkdir -p "$files" "$output"

tar --create --gzip --owner=0 --group=0 --file "$files/myelin-$suffix.tar.gz" LICENSE \
  -C "$binaries" myelin myelin-operator
testing/packaging/images.sh "$binaries" "$scratch" "$version" > /dev/null
for name in broker broker-root operator; do mv "$scratch/$name.tar" "$files/$name-image-$suffix.tar"; done
"$helm" package charts/operator-crds charts/operator --destination "$files" > /dev/null
{
  printf 'apiVersion: v1\nkind: Namespace\nmetadata:\n  name: myelin-system\n'
  # Without --no-hooks, kubectl would run the chart's uninstall Job at once.
  "$helm" template myelin "$files/operator-$version.tgz" --namespace myelin-system --no-hooks \
    --include-crds --kube-version 1.29.0
} > "$files/install.yaml"
(cd "$files" && sha256sum -- *) > "$output/SHA256SUMS"
mv "$files"/* "$output"
echo "Release files in $output:"
ls -1sh "$output"
