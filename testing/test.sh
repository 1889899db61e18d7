#!/usr/bin/env bash
# Compiles the workspace once, runs the stages of one tier, and reports results, times and skips.
#
#   testing/test.sh                      the basic tier, which installs nothing
#   testing/test.sh --system [STAGE...]  the other short tests
#   testing/test.sh STAGE...             the short tests of both tiers in these stages
#   testing/test.sh --long [STAGE...]    the long tests
#   testing/test.sh --sample [STAGE...]  a share of them that depends on the commit
#   testing/test.sh --setup              only installs the tools of the system tier
#
# docs/testing.md describes the stages and the variables CARGO, CI, FILTER and SERIAL.
set -uo pipefail
cd "$(dirname "$0")/.." || exit

tier=basic
case ${1:-} in
  --system | --long | --sample | --setup) tier=${1#--} && shift ;;
  ?*) tier=short ;;
esac
cargo=${CARGO:-cargo}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
logs=$target/test-logs/$tier
# The steps before the stages.
steps=(tools build)
stages=(lint unit go broker differential local console operator e2e previous release)
# Arguments that select tests, and the time after which a command counts as hung.
read -ra selection <<< "${FILTER:-}"
hang_limit=30m
long=
case $tier in
  basic) steps=(build) stages=(lint unit broker) ;;
  short) stages+=(doc) ;;
  setup) steps=(tools) ;;
  sample) long=1 stages=(unit seeds broker differential) ;;
  long) long=1 stages=(unit doc seeds broker differential release r3 static operator newest e2e demo dist) hang_limit=6h ;;
esac
[ -z "$long" ] || read -ra selection <<< "--ignored ${FILTER:-long_}"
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

# Sets `cpu` to the CPU seconds of all commands that this shell has waited for.
read_cpu() {
  local file=$logs/times.$BASHPID
  times > "$file"
  cpu=$(tr 'ms,' '  .' < "$file" | LC_ALL=C awk 'END { printf "%d", 60 * ($1 + $3) + $2 + $4 }')
  rm "$file"
}

# unfinished_tests LOG...: prints the tests that the sample has stopped at its time limit.
unfinished_tests() {
  awk '$1 == "TIMEOUT-PASS" { print "  " $(NF - 1), $NF }' "$@" | sort -u
}

# Runs stage_NAME, records its result, and then prints its log in one piece.
run_stage() {
  local name=$1 started=$SECONDS result=ok passed cpu cpu_before
  local log=$logs/$name.log
  echo "=== $name started at $(duration $SECONDS); log: $log"
  read_cpu
  cpu_before=$cpu
  MYELIN_SKIP_LOG=$log MYELIN_CPU_LOG=$logs/$name.cpu "stage_$name" >> "$log" 2>&1 < /dev/null || result=FAILED
  read_cpu
  passed=$(awk '/^test result: / { n += $4 } /^ +Summary / { sub(/.* run: /, ""); n += $1 }
    /^--- PASS|^✔ / { n++ } END { print n + 0 }' "$log")
  # A test that skips itself returns early, which its runner counts as a pass.
  passed=$((passed - $(grep -aoE '^test [a-z0-9_:]+ \.\.\. ignored, skipped: ' "$log" | sort -u | wc -l)))
  # nextest also counts a test that the sample has stopped.
  passed=$((passed - $(unfinished_tests "$log" | wc -l)))
  if [ $result = ok ] && grep -qa ' ignored, skipped: ' "$log"; then result=skips; fi
  printf '%-12s %-7s %7s %7s %7d\n' "$name" $result "$(duration $((SECONDS - started)))" \
    "$(duration $((cpu - cpu_before)))" "$passed" > "$logs/$name.result"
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
  local name skips unfinished status=0 verdict=OK
  printf '\n%-12s %-7s %7s %7s %7s\n' Stage Result Time CPU Passed
  for name in "${steps[@]}" "${stages[@]}"; do
    [ -s "$logs/$name.result" ] || printf '%-12s FAILED (did not finish)\n' "$name" > "$logs/$name.result"
    cat "$logs/$name.result"
  done
  if grep -q FAILED "$logs"/*.result; then
    status=1
    printf '\nFailures (logs in %s):\n' "$logs"
    (cd "$logs" && grep -aE '^(test .* \.\.\. FAILED|.* --- FAILED| +(FAIL|TIMEOUT|SIG[A-Z]+) \[|FAILED: |--- FAIL|✖ )' -- *.log)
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
  unfinished=$(unfinished_tests "$logs"/*.log)
  if [ -n "$unfinished" ]; then
    verdict=INCOMPLETE
    printf '\nNot run to the end, and left to the long tier:\n%s\n' "$unfinished"
  fi
  [ $status = 0 ] || verdict=FAILED
  printf '\n=== %s: %d tests passed and %d skipped in %s\n' "$verdict" \
    "$(awk '{ n += $5 } END { print n + 0 }' "$logs"/*.result)" "$(grep -c . <<< "$skips")" "$(duration $SECONDS)"
  if [ "$tier" = basic ]; then name_other_tiers; fi
  return $status
}

name_other_tiers() {
  echo
  echo "This was the first of three tiers; see docs/testing.md."
  echo "  make test-system   the other short tests, with nats-server and Kubernetes; installs its tools, and needs root"
  echo "  make test-long     seed campaigns, scale and the wide end-to-end scenarios; takes hours"
  [ -n "$(schema_tool)" ] || echo "Once \`make setup\` has installed the nats CLI, this tier also checks responses against its JSON schemas."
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
for name in "${steps[@]}"; do
  run_stage "$name"
  ! grep -q FAILED "$logs/$name.result" || [ "$name" != tools ] || exit 1
done
[ "$tier" != setup ] || exit 0
# Stages with timeouts take turns. The others run beside them at a lower priority, and use the time that those spend waiting.
if [ -n "${SERIAL:-}" ] || [ "$tier" = long ]; then
  start_lane 0 "${stages[@]}"
elif [ "$tier" = sample ]; then
  start_lane 0 unit differential
  start_lane 10 seeds
  wait
  start_lane 0 broker
elif [ "$tier" = basic ]; then
  start_lane 10 unit lint
  start_lane 0 broker
else
  start_lane 10 doc go lint previous
  start_lane 0 unit broker differential local console operator e2e release
fi
wait
report
