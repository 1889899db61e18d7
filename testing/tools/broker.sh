#!/usr/bin/env bash
# Builds the broker for tests, unless MYELIN_BROKER names one, and prints its path.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ -z "${MYELIN_BROKER:-}" ]; then
  # Cargo sets these for the calling test. Build scripts that watch them would run again.
  unset "${!CARGO_PKG_@}" "${!CARGO_MANIFEST_@}" OUT_DIR
  MYELIN_BROKER=$("${CARGO:-cargo}" build --bin myelin --message-format=json-render-diagnostics |
    sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
fi
# nextest passes the variables in this file to its tests.
echo "MYELIN_BROKER=$MYELIN_BROKER" >> "${NEXTEST_ENV:-/dev/null}"
echo "$MYELIN_BROKER"
