#!/usr/bin/env bash
# Runs one test for nextest, and appends its CPU seconds, wall seconds and name to the file in MYELIN_CPU_LOG.
# The servers that the test has started and waited for count too.
set -u
[ -n "${MYELIN_CPU_LOG:-}" ] || exec "$@"

TIMEFORMAT='%U %S %R'
exec 3>&1 4>&2
times=$({ time "$@" >&3 2>&4 3>&- 4>&-; } 2>&1)
status=$?
tail -n 1 <<< "${times//,/.}" | LC_ALL=C awk -v name="${NEXTEST_BINARY_ID:-} ${NEXTEST_TEST_NAME:-}" \
  '{ printf "%7.2f %7.2f %s\n", $1 + $2, $3, name }' >> "$MYELIN_CPU_LOG"
exit $status
