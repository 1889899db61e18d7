# The stages of testing/test.sh, which sources this file. A stage fails by returning non-zero.
# shellcheck shell=bash
: "${cargo:?}" "${target:?}" "${logs:?}" "${hang_limit:?}" "${tier:?}" "${long?}" "${cache:?}" "${selection[*]-}" "${stages[*]:?}"

export MYELIN_BROKER=$target/debug/myelin
# The seed of the random tests and of the sample, so that a commit always gets the same. A source archive has no commit.
export MYELIN_COMMIT_SEED=${MYELIN_COMMIT_SEED:-$((16#$(git rev-parse --short=12 HEAD 2> /dev/null || echo 1267)))}
# These tests start broker processes.
broker_tests='package(broker) | package(blackbox) | package(bench) | package(lossyfs) | package(testkit)'
# The short ones mostly wait, so more of them run at once than there are cores. A long one keeps a core busy.
broker_threads=${RUST_TEST_THREADS:-$(($(nproc) + (long ? 0 : 4)))}
# Unlike --tests, this includes the suites that run only by name.
all_tests=(--lib --bins --test '*')
# The targets of the basic tier besides `blackbox`, for Cargo and for nextest.
basic_units=(--lib --bins --test it)
basic_unit_set='kind(lib) | kind(bin) | binary(=it)'
# The basic tier's tests find only these programs, which every Linux has, so that a further need shows on any machine.
basic_programs=(cat cp grep gzip mkfifo mv prlimit rm setpriv sh sleep tar)
upgrade_test=replication::upgrade::long_an_upgrade_from_the_last_release_loses_nothing
# A sample has one in this many long tests.
sample_parts=32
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
  has_node || echo "needs npm and Node.js 26"
}

# Runs a command with a time limit. A failure is recorded in the caller's `status`.
attempt() {
  timeout --foreground --kill-after=30 "$hang_limit" "$@" && return
  echo "FAILED: $* (exit status $?; 124 means timed out)"
  status=1
}

# Prints a number below the argument that depends only on the commit.
rotation() {
  echo $((MYELIN_COMMIT_SEED % $1))
}

# system_names KIND FORMAT: prints each name of this kind in system-tests.txt.
system_names() {
  awk -v kind="$1" -v format="$2" '$1 == kind { printf format, $2 }' testing/system-tests.txt
}

# Prints the filterset of the tests that the basic tier runs.
basic_set() {
  echo "(($basic_unit_set)$(system_names unit ' - test(~%s)')) | (binary(=blackbox)$(system_names blackbox ' - test(~%s)'))"
}

# run_tests FILTERSET [OPTION...]: runs each matching test of this tier in a process of its own.
run_tests() {
  local share='all()' options=()
  case $tier in
    system) share="not ($(basic_set))" ;;
    long) options=(--profile long) ;;
    sample) options=(--profile sample --partition "hash:$(($(rotation $sample_parts) + 1))/$sample_parts") ;;
  esac
  if [ -n "${FILTER:-}" ] || [ "$tier" = sample ]; then options+=(--no-tests warn); fi
  "$cargo" nextest run --cargo-quiet "${all_tests[@]}" "${options[@]}" \
    --filterset "($1) & ($share)" "${@:2}" -- "${selection[@]}"
}

# Prints the path of the nats CLI, if an earlier run has installed it.
schema_tool() {
  find "$cache/tools" -name nats -printf '%T@ %p\n' 2> /dev/null | sort -n | tail -n 1 | cut -d ' ' -f 2-
}

# check_system_names KIND TARGET...: fails if a name of this kind in system-tests.txt selects no short test of these targets.
check_system_names() {
  local status=0 listed name
  listed=$("$cargo" test --quiet "${@:2}" -- --list --skip ::long_ 2> /dev/null) || return
  for name in $(system_names "$1" '%s\n'); do
    [[ $listed != *"$name"* ]] || continue
    echo "FAILED: testing/system-tests.txt has \"$1 $name\", which matches no test; correct or remove it"
    status=1
  done
  return $status
}

# run_basic_tests KIND TARGET...: runs the basic tier's share of these targets with Cargo's own harness.
run_basic_tests() {
  local status=0 program runner others sandbox=$logs/sandbox
  mkdir -p "$sandbox"
  for program in "${basic_programs[@]}"; do ln -sf "$(type -P "$program")" "$sandbox/"; done
  # A test that would skip itself fails instead.
  runner="['env', 'CI=1', 'PATH=$sandbox', 'XDG_CACHE_HOME=$sandbox', 'MYELIN_SCHEMAS=$(schema_tool)']"
  mapfile -t others < <(system_names "$1" '--skip=%s\n')
  check_system_names "$@" || status=1
  attempt "$cargo" test --quiet --no-fail-fast --config "target.'cfg(all())'.runner=$runner" "${@:2}" -- \
    "${others[@]}" "${selection[@]}"
  return $status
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

# Every tier compiles all targets, because that also lints them.
stage_build() {
  "$cargo" test --locked --no-run "${all_tests[@]}" --bench '*' && "$cargo" build --bins
}

stage_lint() {
  local status=0 checks=()
  [ "$tier" = system ] || checks+=(tidy lint-format lint-rust)
  [ "$tier" = basic ] || add_other_lints
  attempt make --no-print-directory --keep-going "${checks[@]}" CARGO="$cargo"
  return $status
}

# Adds the lints that need more than Rust to the caller's `checks`.
add_other_lints() {
  skipped "Go and chart lints" "$(missing go)" || checks+=(lint-go lint-charts)
  skipped "dependency lint" "$(missing cargo-deny)" || checks+=(lint-dependencies)
  skipped "Python lint" "$(missing flake8 mypy)" || checks+=(lint-python)
  skipped "JavaScript lint" "$(no_javascript)" || checks+=(lint-javascript)
  skipped "Lua lint" "$(missing luacheck)" || checks+=(lint-lua)
  skipped "shell lint" "$(missing shellcheck)" || checks+=(lint-shell)
  skipped "workflow lint" "$(missing actionlint)" || checks+=(lint-workflows)
  skipped "compose and systemd lint" "$(missing docker-compose systemd-analyze)" || checks+=(lint-examples)
}

# Every test that no other stage covers.
stage_unit() {
  if [ "$tier" = basic ]; then
    run_basic_tests unit "${basic_units[@]}"
  else
    run_tests "not ($broker_tests | binary(controllers) | binary(e2e))"
  fi
}

stage_doc() {
  "$cargo" --quiet test --workspace --doc --no-fail-fast
}

stage_go() {
  skipped "kubenode unit tests" "$(missing go)" || CGO_ENABLED=0 go -C testing/kubernetes test -trimpath -v ./...
}

stage_broker() {
  if [ "$tier" = basic ]; then
    RUST_TEST_THREADS=$broker_threads run_basic_tests blackbox --test blackbox
    return
  fi
  local excluded='none()' last=${MYELIN_LAST:-}
  if skipped "benchmark cases" "$(missing go mosquitto)"; then excluded='binary(cases)'; fi
  # It never finishes within the sample's limit.
  if [ "$tier" = sample ]; then excluded+=' | test(/^command_growth::/)'; fi
  # Without one, the upgrade tests report themselves as skipped.
  if [ -n "$long" ] && [ -z "$last" ]; then last=$(testing/tools/previous.sh); fi
  MYELIN_LAST=$last run_tests "($broker_tests) - ($excluded)" --test-threads "$broker_threads"
}

# sample_seeds TOTAL COUNT: prints a range of COUNT of the long tier's seeds.
sample_seeds() {
  local from
  from=$(($(rotation $(($1 / $2))) * $2))
  echo "$from..$((from + $2))"
}

stage_differential() {
  local status=0 seeds=0..24
  case $tier in
    long) seeds=0..1000 ;;
    sample) seeds=$(sample_seeds 1000 4) ;;
  esac
  skipped "differential test" "$(missing go)" || attempt "$target/debug/differential" --seeds "${DIFFERENTIAL_SEEDS:-$seeds}" --shrink 0
  return $status
}

stage_previous() {
  [ -n "${MYELIN_LAST:-}" ] || testing/tools/previous.sh
}

stage_release() {
  local status=0 release
  release=${MYELIN_LAST:-$(testing/tools/previous.sh)} || return
  # The short tiers run one of the long upgrade tests, which includes a rollback.
  if [ -z "$long" ]; then
    MYELIN_LAST=$release attempt "$cargo" test --test blackbox -- --ignored --exact "$upgrade_test" || return
    grep -qF "test $upgrade_test ... ok" "$logs/release.log" || status=1
    return $status
  fi
  MYELIN_LAST=$release attempt "$target/debug/differential" --modes fresh,rollback,finalize \
    --seeds "${DIFFERENTIAL_SEEDS:-0..300}" --shrink 0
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
  local arguments=() threads=${RUST_TEST_THREADS:-$(($(nproc) * 2 + 4))}
  skipped "operator integration tests" "$no_apiserver" && return
  if skipped "dashboard and alert rules" "$(missing prometheus promtool)"; then arguments=(--skip monitoring::); fi
  if skipped "the console's resources" "$(no_javascript)"; then arguments+=(--skip console::); fi
  if skipped "Argo CD health check" "$(missing lua5.1)"; then arguments+=(--skip argo_cd::); fi
  if [ -n "$long" ]; then
    threads=1
    if skipped "faults of servers" "$(missing faketime strace unshare)"; then arguments+=(--skip server_faults::); fi
  fi
  RUST_TEST_THREADS=$threads run_suite controllers "${arguments[@]}"
}

# Repeats the operator's short tests on the newest API server.
stage_newest() {
  local long='' selection=() directory
  skipped "operator tests on the newest Kubernetes" "$no_apiserver" && return
  read -ra selection <<< "${FILTER:-}"
  directory=$(testing/kubernetes/newest/build.sh) || return
  MYELIN_KUBENODE=$directory/kubenode stage_operator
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
  if [ "$tier" = sample ]; then
    runs=$(sample_seeds 10000 20)
    attempt xargs -t -L 1 -P "$(nproc)" "$target/debug/sim" <<< "$(sim_runs "${runs%..*}" "${runs#*..}")"
    # The number selects one pair of the cost table.
    attempt "$target/debug/sim" --costs "$(rotation 1000000)"
    return $status
  fi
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

# Repeats the short black-box tests on a statically linked broker, as a release ships it.
stage_static() {
  local broker selection=()
  read -ra selection <<< "${FILTER:-}"
  broker=${MYELIN_STATIC:-$(make --silent --no-print-directory static CARGO="$cargo")} || return
  MYELIN_BROKER=$broker run_tests 'package(blackbox)' --test-threads "$broker_threads"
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
