# The stages of testing/test.sh, which sources this file. A stage fails by returning non-zero.
# shellcheck shell=bash
: "${cargo:?}" "${target:?}" "${logs:?}" "${hang_limit:?}" "${long?}" "${selection[*]-}" "${stages[*]:?}"

export MYELIN_BROKER=$target/debug/myelin
# These tests start broker processes.
broker_tests='package(broker) | package(blackbox) | package(bench) | package(lossyfs) | package(testkit)'
# These have sockets and timeouts too, so they must not run at low priority.
broker_tests+=' | (package(operator) & kind(lib) & test(/^(nats|kubernetes|jetstream::pool)::/))'
# The short ones mostly wait, so more of them run at once than there are cores. A long one keeps a core busy.
broker_threads=${RUST_TEST_THREADS:-$(($(nproc) + (long ? 0 : 4)))}
# Unlike --tests, this includes the suites that run only by name.
all_tests=(--lib --bins --test '*')
# Why the API server or the whole node cannot run here; empty if it can. `stage_tools` sets them.
no_apiserver=
no_node=

# skipped WHAT REASON: reports a skip and succeeds, unless REASON is empty.
skipped() {
  [ -n "$2" ] && echo "test $1 ... ignored, skipped: $2"
}

# Prints a reason for `skipped` if one of the programs is not installed.
missing() {
  local program
  for program; do
    command -v "$program" > /dev/null || { echo "$program is not installed"; return; }
  done
}

# Prints a reason for `skipped` if Node.js is missing or too old.
no_javascript() {
  has_node || echo "needs npm and Node.js 20.19, 22.12 or later"
}

# Runs a command with a time limit. A failure is recorded in the caller's `status`.
attempt() {
  timeout --foreground --kill-after=30 "$hang_limit" "$@" && return
  echo "FAILED: $* (exit status $?; 124 means timed out)"
  status=1
}

# run_tests FILTERSET [OPTION...]: runs each matching test in a process of its own.
run_tests() {
  "$cargo" nextest run --cargo-quiet "${all_tests[@]}" ${long:+--profile long} ${FILTER:+--no-tests warn} \
    --filterset "$1" "${@:2}" -- "${selection[@]}"
}

# run_suite TARGET [ARGUMENT...]: runs tests that share a Kubernetes in one process.
run_suite() {
  local status=0
  attempt "$cargo" test --test "$1" -- "${selection[@]}" "${@:2}"
  return $status
}

stage_tools() {
  install_for "${stages[@]}" || return
  no_apiserver=$(testing/kubernetes/build.sh --check 2>&1)
  no_node=$no_apiserver
  [ "$(id -u)" = 0 ] || no_node=${no_node:-the local Kubernetes needs root}
  if ! skipped "installation of MinIO" "$(testing/tools/minio.sh --check 2>&1)"; then
    MYELIN_MINIO=$(testing/tools/minio.sh) || return
    export MYELIN_MINIO
  fi
  skipped "comparisons with nats-server, nats CLI walkthroughs, JSON schema checks" "$(missing go)" && return
  MYELIN_TOOLS=$(testing/tools/build.sh) || return
  export MYELIN_TOOLS MYELIN_REFERENCE=$MYELIN_TOOLS/nats-server
  [ -z "$no_apiserver" ] || return 0
  MYELIN_KUBENODE=$(testing/kubernetes/build.sh)/kubenode || return
  export MYELIN_KUBENODE
}

stage_build() {
  "$cargo" test --no-run "${all_tests[@]}" && "$cargo" build --profile test --bins
}

stage_lint() {
  local status=0 checks=(tidy lint-format lint-rust)
  skipped "Go and chart lints" "$(missing go)" || checks+=(lint-go lint-charts)
  skipped "dependency lint" "$(missing cargo-deny)" || checks+=(lint-dependencies)
  skipped "Python lint" "$(missing flake8 mypy)" || checks+=(lint-python)
  skipped "JavaScript lint" "$(no_javascript)" || checks+=(lint-javascript)
  skipped "Lua lint" "$(missing luacheck)" || checks+=(lint-lua)
  skipped "shell lint" "$(missing shellcheck)" || checks+=(lint-shell)
  skipped "workflow lint" "$(missing actionlint)" || checks+=(lint-workflows)
  skipped "compose and systemd lint" "$(missing docker-compose systemd-analyze)" || checks+=(lint-examples)
  attempt make --no-print-directory --keep-going "${checks[@]}" CARGO="$cargo"
  return $status
}

# Every test that no other stage covers.
stage_unit() {
  run_tests "not ($broker_tests | binary(controllers) | binary(e2e))"
}

stage_doc() {
  "$cargo" --quiet test --workspace --doc --no-fail-fast
}

stage_go() {
  skipped "kubenode unit tests" "$(missing go)" || CGO_ENABLED=0 go -C testing/kubernetes test -trimpath -v ./...
}

stage_broker() {
  local excluded='none()'
  if skipped "benchmark cases" "$(missing go mosquitto)"; then excluded='binary(cases)'; fi
  # Without the last release, the upgrade tests report themselves as skipped.
  if [ -n "$long" ] && [ -z "${MYELIN_PREVIOUS:-}" ]; then MYELIN_PREVIOUS=$(testing/tools/previous.sh); fi
  MYELIN_PREVIOUS=${MYELIN_PREVIOUS:-} run_tests "($broker_tests) - $excluded" --test-threads "$broker_threads"
}

stage_differential() {
  local status=0 seeds=${DIFFERENTIAL_SEEDS:-${long:+0..1000}}
  skipped "differential test" "$(missing go)" || attempt "$target/debug/differential" --seeds "${seeds:-0..24}" --shrink 0
  return $status
}

stage_local() {
  local status=0
  skipped "make run" "$(missing go curl)" || attempt testing/demo/check-local.sh
  return $status
}

stage_console() {
  local status=0 reason
  reason=$(no_javascript)
  skipped "web console in Chromium" "${reason:-$(missing "${MYELIN_CHROMIUM:-chromium}")}" ||
    attempt testing/browser/npm.sh test
  return $status
}

stage_operator() {
  # These tests share one API server and wait for it most of the time.
  local arguments=() threads=${RUST_TEST_THREADS:-$(($(nproc) * 2 + 8))}
  skipped "operator integration tests" "$no_apiserver" && return
  if skipped "dashboard and alert rules" "$(missing prometheus promtool)"; then arguments=(--skip monitoring::); fi
  if skipped "Argo CD health check" "$(missing lua5.1)"; then arguments+=(--skip argo_cd::); fi
  if [ -n "$long" ]; then
    threads=1
    if skipped "faults of servers" "$(missing faketime strace unshare)"; then arguments+=(--skip server_faults::); fi
  fi
  RUST_TEST_THREADS=$threads run_suite controllers "${arguments[@]}"
}

stage_e2e() {
  skipped "end-to-end scenarios" "$no_node" && return
  if [ -n "$long" ] && [ -z "${MYELIN_PREVIOUS_RELEASE:-}" ]; then
    MYELIN_PREVIOUS_RELEASE=$(testing/tools/previous.sh --kubernetes)
    export MYELIN_PREVIOUS_RELEASE
  fi
  testing/packaging/images.sh "$target/debug" "$target/test-images" dev &&
    testing/packaging/check-images.sh "$target/test-images" &&
    MYELIN_IMAGES=$target/test-images run_suite e2e
}

# sim_runs FROM TO: prints the simulator's arguments for these seeds, one process to a line.
sim_runs() {
  local from to
  for ((from = $1; from < $2; from = to)); do
    to=$((from + 250 < $2 ? from + 250 : $2))
    printf '%s\n' "--seeds $from..$to" "--seeds $from..$to --backups on"
  done
}

# Repeats the seeded tests of the short run with more seeds and rounds.
stage_seeds() {
  local status=0 selection=() runs=
  if [[ ${SIM_SEEDS:-10000} =~ ^(([0-9]+)\.\.)?([0-9]+)$ ]]; then
    runs=$(sim_runs "${BASH_REMATCH[2]:-0}" "${BASH_REMATCH[3]}")
  fi
  [ -n "$runs" ] || { echo "FAILED: SIM_SEEDS=$SIM_SEEDS has no seeds; give a count, or FROM..TO"; return 1; }
  "$cargo" build --profile campaign --package sim || return
  attempt xargs -t -L 1 -P "$(nproc)" "$target/campaign/sim" <<< "$runs"
  MYELIN_WAL_SEEDS=${MYELIN_WAL_SEEDS:-2000} run_tests 'package(store)' || status=1
  MYELIN_LOSSY_ROUNDS=${MYELIN_LOSSY_ROUNDS:-100} run_tests 'binary(crash) & test(nothing_acknowledged)' || status=1
  return $status
}

# Repeats the JetStream black-box suite on R3 streams, through a server that holds no replica.
stage_r3() {
  local selection=()
  read -ra selection <<< "${FILTER:-jetstream::}"
  MYELIN_TEST_TOPOLOGY=r3 run_tests 'package(blackbox)'
}

stage_demo() {
  local status=0
  skipped "make demo" "$no_node" && return
  attempt env CONTEXT= DEMO_DIR="$target/tmp/demo" BINARIES="$target/debug" testing/demo/run.sh
  attempt env CONTEXT= DEMO_DIR="$target/tmp/demo" testing/demo/remove.sh
  return $status
}

stage_dist() {
  skipped "make dist" "$no_node" && return
  testing/packaging/dist.sh "$target/debug" "$target/tmp/dist" && testing/packaging/check-dist.sh "$target/tmp/dist" &&
    testing/packaging/rehearse.sh "$target/debug"
}
