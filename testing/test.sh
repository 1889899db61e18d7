#!/usr/bin/env bash
# Compiles the workspace once, runs every test stage, and reports results, times and skips.
#
#   testing/test.sh [--long] [STAGE...]
#
# docs/testing.md describes the stages and the variables CARGO, CI, FILTER and SERIAL.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

cargo=${CARGO:-cargo}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
logs=$target/test-logs
stages=(lint unit doc go broker differential local console operator e2e)
# Arguments that select tests, and the time after which a command counts as hung.
read -ra selection <<< "${FILTER:-}"
hang_limit=30m
long=
if [ "${1:-}" = --long ]; then
  shift
  long=1
  stages=(unit seeds broker differential r3 operator e2e demo dist)
  read -ra selection <<< "--ignored ${FILTER:-long_}"
  hang_limit=6h
fi
for name; do
  [[ " ${stages[*]} " == *" $name "* ]] || { echo "unknown stage \"$name\" (stages: ${stages[*]})" >&2; exit 2; }
done
[ $# = 0 ] || stages=("$@")

# shellcheck source=testing/install.sh
. testing/install.sh
# shellcheck source=testing/stages.sh
. testing/stages.sh

duration() {
  printf '%d:%02d' $(($1 / 60)) $(($1 % 60))
}

# Runs stage_NAME, records its result, and then prints its log in one piece.
run_stage() {
  local name=$1 started=$SECONDS result=ok passed
  local log=$logs/$name.log
  echo "=== $name started at $(duration $SECONDS); log: $log"
  MYELIN_SKIP_LOG=$log "stage_$name" >> "$log" 2>&1 < /dev/null || result=FAILED
  passed=$(awk '/^test result: / { n += $4 } /^ +Summary / { sub(/.* run: /, ""); n += $1 }
    /^--- PASS|^✔ / { n++ } END { print n + 0 }' "$log")
  # A test that skips itself returns early, which its runner counts as a pass.
  passed=$((passed - $(grep -aoE '^test [a-z0-9_:]+ \.\.\. ignored, skipped: ' "$log" | sort -u | wc -l)))
  if [ $result = ok ] && grep -qa ' ignored, skipped: ' "$log"; then result=skips; fi
  printf '%-10s %-7s %7s %7d\n' "$name" $result "$(duration $((SECONDS - started)))" "$passed" > "$logs/$name.result"
  echo "=== $name: $result" | flock "$logs" cat "$log" -
}

# Runs those of the named stages that were selected, in order.
run_stages() {
  local name
  for name; do
    if [[ " ${stages[*]} " == *" $name "* ]]; then run_stage "$name"; fi
  done
}

report() {
  local name skips status=0 verdict=OK
  printf '\n%-10s %-7s %7s %7s\n' Stage Result Time Passed
  for name in tools build "${stages[@]}"; do
    [ -s "$logs/$name.result" ] || printf '%-10s FAILED (did not finish)\n' "$name" > "$logs/$name.result"
    cat "$logs/$name.result"
  done
  if grep -q FAILED "$logs"/*.result; then
    status=1
    printf '\nFailures (logs in %s):\n' "$logs"
    (cd "$logs" && grep -aE '^(test .* \.\.\. FAILED| +(FAIL|TIMEOUT|SIG[A-Z]+) \[|FAILED: |--- FAIL|✖ )' -- *.log)
    # CI systems may keep only the end of the output.
    printf '\nFirst causes:\n'
    grep -l FAILED "$logs"/*.result | sed 's/result$/log/' |
      xargs -d '\n' grep -ahE -A2 -m5 "^ *(thread '.* panicked at |--- .* failed: )" | cut -c1-300
  fi
  skips=$(sed -n 's/.*test \(.*\) \.\.\. ignored, skipped: /  \1: /p' "$logs"/*.log | awk '!seen[$0]++')
  if [ -n "$skips" ]; then
    verdict=INCOMPLETE
    printf '\nSkipped:\n%s\n' "$skips"
    if [ -n "${CI:-}" ]; then
      echo "CI is set, so a skip is a failure."
      status=1
    fi
  fi
  [ $status = 0 ] || verdict=FAILED
  printf '\n=== %s: %d tests passed and %d skipped in %s\n' "$verdict" \
    "$(awk '{ n += $4 } END { print n + 0 }' "$logs"/*.result)" "$(grep -c . <<< "$skips")" "$(duration $SECONDS)"
  return $status
}

# Starts stages in the background at a niceness, in a process group that `interrupt` can stop as a whole.
start_lane() {
  set -m
  (
    renice -n "$1" -p $BASHPID > /dev/null 2>&1
    run_stages "${@:2}"
  ) &
  set +m
}

interrupt() {
  local lane
  for lane in $(jobs -p); do kill -- "-$lane" 2> /dev/null; done
  exit 130
}

rm -rf "$logs"
mkdir -p "$logs"
trap interrupt INT TERM HUP
run_stage tools
! grep -q FAILED "$logs/tools.result" || exit 1
run_stage build
if [ -n "$long${SERIAL:-}" ]; then
  start_lane 0 "${stages[@]}"
else
  # CPU-bound stages use the time that the others spend waiting. Those others have timeouts, and each
  # can keep two cores busy, so they take turns.
  start_lane 10 unit doc go lint
  start_lane 0 broker differential local console operator e2e
fi
wait
report
