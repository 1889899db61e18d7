#!/usr/bin/env bash
# Installs MinIO, the S3 server of the backup tests, from conda-forge into the cache, and prints the program's path.
# With --check it only fails, with the reason, if that is not possible.
set -euo pipefail

version=2025.01.20.14.49.07
cache=${XDG_CACHE_HOME:-$HOME/.cache}/myelin
# testkit::s3 also looks here.
prefix=$cache/minio-$version
installer=$(type -P micromamba || type -P mamba || type -P conda || true)

if [ ! -e "$prefix/.complete" ] && [ -z "$installer" ]; then
  echo "MinIO needs micromamba, mamba or conda" >&2
  exit 1
fi
if [ "${1:-}" = --check ]; then exit; fi

mkdir -p "$cache"
exec 9> "$prefix.lock"
flock 9
if [ ! -e "$prefix/.complete" ]; then
  echo "Installing MinIO from conda-forge into $prefix" >&2
  rm -rf "$prefix"
  "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
    "minio-server=$version" >&2
  touch "$prefix/.complete"
fi
echo "$prefix/bin/minio"
