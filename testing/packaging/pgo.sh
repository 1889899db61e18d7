#!/usr/bin/env bash
# Records the profile for a profile-guided build of the broker, by running benchmark cases on an instrumented build.
#
# COMMAND builds myelin and bench with `-C profile-generate` into BINARY_DIRECTORY, which must already have bench-driver.
# The servers listen on loopback, and their stores go in TMPDIR.
set -euo pipefail
[ $# -ge 3 ] || { echo "usage: pgo.sh BINARY_DIRECTORY PROFILE_FILE COMMAND..." >&2; exit 2; }
binaries=$(realpath -m "$1") profile=$(realpath -m "$2")
shift 2
cd "$(dirname "$0")/../.."

# The training workload. Code that it never runs is optimised for size instead of speed.
cases=(
  deliver-128 request queue-8 connections route-128 tls-128 websocket-128 jwt-logins mqtt-qos0 mqtt-qos1-100
  js-publish-1 js-publish-256 js-memory-4000 js-push js-interior js-start-killed kv-get-256
  r3-publish-1-synced r3-publish-256 r3-work-queue r3-kv-put-256 r3-catch-up
  large-r3 write-32k-encrypted json-s2 events workers-32-confirmed declare latency-alone
)
sizes=(
  --seconds 0.5 --connections 1000 --accounts 500 --messages 50000 --keys 10000 --paced-messages 500
  --large-mib 64 --disk-mib 32 --catch-up-mib 64 --json-mib 20 --events 100000 --entities 5000
)

# llvm-profdata must match the LLVM version of rustc.
profdata=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$profdata" ] || rustup component add llvm-tools ||
  { echo "$profdata is missing; install Rust's llvm-tools component, or build with PGO=no" >&2; exit 1; }
"$@"

# The profile is reused while its inputs are unchanged, because a new one makes Cargo compile every crate again.
inputs=$(cat "$binaries"/{myelin,bench,bench-driver} testing/packaging/pgo.sh | sha256sum)
if [ -e "$profile" ] && [ "$inputs" = "$(cat "$profile.inputs" 2> /dev/null)" ]; then exit; fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# bench is instrumented too. Its profile goes to /dev/null, and this wrapper keeps those of the servers.
cat > "$scratch/myelin" << 'EOF'
#!/bin/sh
LLVM_PROFILE_FILE=$(dirname "$0")/%m.profraw exec myelin "$@"
EOF
chmod +x "$scratch/myelin"
PATH=$binaries:$PATH LLVM_PROFILE_FILE=/dev/null \
  bench measure --ours "$scratch/myelin" --clean-stop --cases "$(IFS=,; echo "${cases[*]}")" "${sizes[@]}" > /dev/null
mkdir -p "$(dirname "$profile")"
"$profdata" merge --output "$profile" "$scratch"/*.profraw
echo "$inputs" > "$profile.inputs"
