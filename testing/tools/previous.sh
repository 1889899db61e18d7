#!/usr/bin/env bash
# Builds the broker of the last release from this repository's history, once, and prints the path of the program.
# With --kubernetes, also builds its operator, and prints a directory with both images (tag `previous`) and the charts.
set -euo pipefail
cd "$(dirname "$0")/../.."

release=ea42f0d
kubernetes=
if [ "${1:-}" = --kubernetes ]; then kubernetes=1; fi
target=${XDG_CACHE_HOME:-$HOME/.cache}/myelin/releases/$release
mkdir -p "$target"

# Two builds wait for each other instead of doing the work twice.
exec 9>"$target/.lock"
flock 9
if [ ! -x "$target/myelin" ] || { [ -n "$kubernetes" ] && [ ! -x "$target/myelin-operator" ]; }; then
  if ! git cat-file -e "$release^{commit}" 2> /dev/null; then
    echo "commit $release is not in this clone; run git fetch --unshallow, or set MYELIN_LAST" >&2
    exit 1
  fi
  echo "building myelin $release" >&2
  source=$(mktemp -d "$target/source.XXXXXX")
  trap 'rm -rf "$source"' EXIT
  git archive "$release" | tar -x -C "$source"
  # Optimising these crates would double the time of the build.
  (cd "$source" && CARGO_INCREMENTAL=0 CARGO_TARGET_DIR=target "${CARGO:-cargo}" build --locked -p broker \
    ${kubernetes:+--package=operator} --config=profile.dev.package.{api,engine,jetstream}.opt-level=0 >&2)
  mv "$source/target/debug/myelin" ${kubernetes:+"$source/target/debug/myelin-operator"} "$target"
fi
if [ -n "$kubernetes" ]; then
  git archive "$release" charts | tar -x -C "$target"
  testing/packaging/images.sh "$target" "$target" previous >&2
  echo "$target"
else
  echo "$target/myelin"
fi
