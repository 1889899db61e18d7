//! Runs the program as a person does, with all cases cut short.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use serde_json::Value;

/// The directory of `bench-driver`, which the first use builds.
static DRIVER: LazyLock<&str> = LazyLock::new(|| {
    let directory = env!("CARGO_TARGET_TMPDIR");
    // nextest runs each test in a process of its own.
    let turn = std::fs::File::open(directory).unwrap();
    turn.lock().unwrap();
    let output = Command::new("go")
        .args(["build", "-trimpath", "-buildvcs=false", "-o", &format!("{directory}/bench-driver")])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/driver"))
        .env("CGO_ENABLED", "0")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    directory
});

/// Sizes of the `workloads` and `scale` groups.
const WORKLOAD_SIZES: &str = "--large-mib 4 --object-mib 2 --paced-messages 100 --background-mib 2 --events 3000 \
    --entities 100 --overwritten-keys 200 --json-mib 2 --scale-connections 300 --scale-subjects 2000 --replay-mib 4";

fn reference() -> PathBuf {
    let path = std::env::var_os("MYELIN_REFERENCE").map(PathBuf::from).unwrap_or_default();
    assert!(
        path.is_file(),
        "MYELIN_REFERENCE must name the program of the reference server (make test-system sets it), it is {path:?}"
    );
    path
}

/// Compares with everything as small as it may be and returns the rows.
fn compare(cases: &str) -> Vec<Value> {
    compare_with(program(), cases, "")
}

/// The same with the driver on `PATH`. `wrapper` is a shell command that precedes the program.
fn compare_workloads(wrapper: &str, cases: &str, options: &str) -> Vec<Value> {
    let mut command = Command::new("sh");
    command.args(["-c", &format!("{wrapper}\nexec \"$0\" \"$@\""), env!("CARGO_BIN_EXE_bench")]);
    command.env("PATH", format!("{}:{}", *DRIVER, std::env::var("PATH").unwrap_or_default()));
    compare_with(command, cases, &format!("{WORKLOAD_SIZES} {options}"))
}

fn compare_with(mut command: Command, cases: &str, options: &str) -> Vec<Value> {
    let (ours, reference) = (testkit::broker(), reference());
    let (ours, reference) = (ours.to_str().unwrap(), reference.to_str().unwrap());
    let mut arguments = vec!["compare", "--ours", ours, "--reference", reference, "--json", "--cases", cases];
    for [name, value] in [
        ["--rounds", "1"],
        ["--seconds", "0.2"],
        ["--connections", "200"],
        ["--subscriptions", "2000"],
        ["--accounts", "100"],
        ["--messages", "3000"],
        ["--subjects", "1500"],
        ["--keys", "300"],
        ["--streams", "12"],
        ["--consumers", "12"],
        ["--r3-streams", "6"],
        ["--catch-up-mib", "4"],
    ] {
        arguments.extend([name, value]);
    }
    let output = command.args(arguments).args(options.split_ascii_whitespace()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    document["results"].as_array().unwrap().clone()
}

/// What ours has for this figure.
fn figure(results: &[Value], case: &str, name: &str) -> f64 {
    let row = results.iter().find(|row| row["case"] == case && row["figure"] == name);
    let row = row.unwrap_or_else(|| panic!("no {name} of {case} in {results:#?}"));
    assert!(row["reference"].is_number(), "{row}");
    row["ours"].as_f64().unwrap()
}

fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    if let Ok(tools) = std::env::var("MYELIN_TOOLS") {
        command.env("PATH", format!("{tools}:{}", std::env::var("PATH").unwrap_or_default()));
    }
    command.env_remove("RUST_BACKTRACE");
    command
}

fn bench(arguments: &[&str]) -> Output {
    match program().args(arguments).output() {
        Ok(output) => output,
        Err(error) => panic!("cannot run bench: {error}"),
    }
}

#[test]
fn compare_measures_every_case_without_streams() {
    let results = compare("core");
    let cases = [
        "publish-16",
        "publish-128",
        "publish-1024",
        "deliver-16",
        "deliver-128",
        "deliver-1024",
        "deliver-16k",
        "deliver-256k",
        "lagging-1k",
        "lagging-16k",
        "lagging-256k",
        "cli-1k",
        "cli-16k",
        "cli-256k",
        "fan-out-5",
        "fan-out-100",
        "queue-8",
        "request",
        "connections",
        "subscriptions",
    ];
    for case in cases {
        for name in ["rate", "RSS", "PSS"] {
            assert!(figure(&results, case, name) > 0.0, "{name} of {case}");
        }
        figure(&results, case, "CPU each");
    }
    assert!(figure(&results, "request", "latency p50") <= figure(&results, "request", "latency p99"));
    assert!(figure(&results, "connections", "RSS per connection") > 0.0);
    assert!(figure(&results, "subscriptions", "subscribe rate") > 0.0);
}

#[test]
fn compare_measures_other_transports_and_logins() {
    let results = compare("access");
    for case in
        ["websocket-128", "tls-128", "route-128", "websocket-connections", "jwt-logins", "jwt-accounts"]
    {
        assert!(figure(&results, case, "rate") > 0.0, "rate of {case}");
    }
    figure(&results, "websocket-connections", "RSS per connection");
    figure(&results, "jwt-accounts", "RSS per account");
}

#[test]
fn compare_measures_leafnodes_gateways_and_mqtt() {
    let results = compare("edge");
    for case in ["leafnode-128", "gateway-128", "mqtt-qos0", "mqtt-qos1-100"] {
        assert!(figure(&results, case, "rate") > 0.0, "rate of {case}");
    }
    for case in ["leafnode-connections", "mqtt-connections"] {
        assert!(figure(&results, case, "RSS per connection") >= 0.0, "memory of {case}");
    }
}

#[test]
fn compare_measures_both_versions_of_mqtt_against_mosquitto() {
    // Debian installs it outside the `PATH` of most users.
    let mut command = program();
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap_or_default()));
    let results =
        compare_with(command, "mqtt5,mqtt-qos0,mqtt-fleet", "--reference mosquitto --fleet-sessions 30");
    for case in ["mqtt5-qos0", "mqtt5-qos1-100", "mqtt-qos0", "mqtt-fleet"] {
        assert!(figure(&results, case, "rate") > 0.0, "rate of {case}");
    }
    assert!(figure(&results, "mqtt5-connections", "RSS per connection") >= 0.0);
    assert!(results.iter().any(|row| row["figure"] == "resumed after" && row["ours"].as_f64() > Some(0.0)));
}

#[test]
fn compare_measures_every_case_with_streams() {
    let results = compare("jetstream");
    let rates = [
        ("js-publish-1", "latency p50"),
        ("js-publish-1", "written each"),
        ("js-publish-256", "rate"),
        ("js-publish-4000", "rate"),
        ("js-publish-1-synced", "latency p99"),
        ("js-publish-256-synced", "rate"),
        ("js-publish-4000-synced", "rate"),
        ("js-memory-4000", "rate"),
        ("js-fetch", "rate"),
        ("js-ordered", "rate"),
        ("js-ordered-pull", "rate"),
        ("js-push", "rate"),
        ("js-work-queue", "rate"),
        ("kv-put-1", "latency p50"),
        ("kv-put-256", "rate"),
        ("kv-get-1", "latency p50"),
        ("kv-get-256", "rate"),
        ("kv-watch", "rate"),
        ("js-last-per-subject", "rate"),
        ("js-multi-last", "rate"),
        ("js-start", "start"),
        ("js-start-killed", "start"),
        ("js-start-streams", "start"),
        ("js-start-streams-killed", "start"),
        ("js-streams", "create rate"),
        ("js-streams", "rate with many"),
        ("js-spread-256", "rate over 1"),
        ("js-spread-4000", "rate over 100"),
        ("js-spread-4000-synced", "rate over all"),
        ("js-consumers", "rate with 1"),
        ("js-consumers", "fetch rate with many"),
        ("js-ephemeral", "rate"),
        ("js-ephemeral", "reap rate"),
        ("js-ephemeral", "create p99 again"),
        ("js-subjects", "rate"),
        ("js-interior", "delete rate"),
        ("js-interior", "rate"),
        ("js-acks", "first rate"),
        ("js-acks", "last rate"),
    ];
    for (case, name) in rates {
        assert!(figure(&results, case, name) > 0.0, "{name} of {case}");
        assert!(figure(&results, case, "RSS") > 0.0, "RSS of {case}");
    }
    // So little is done here that it may take no tick of the CPU's clock, and no page.
    for (case, name) in [
        ("js-streams", "last create CPU each"),
        ("js-streams", "RSS per stream"),
        ("js-consumers", "RSS per consumer"),
        ("js-ephemeral", "RSS that stays of each"),
        ("js-subjects", "RSS per subject"),
    ] {
        figure(&results, case, name);
    }
}

#[test]
fn compare_measures_a_replicated_stream() {
    let results = compare("r3-work-queue");
    assert!(figure(&results, "r3-work-queue", "rate") > 0.0);
    assert!(figure(&results, "r3-work-queue", "CPU each") > 0.0);
}

#[test]
fn compare_measures_stamps_with_myelin_on_both_sides() {
    let reference = format!("--reference {}", testkit::broker().display());
    let results = compare_with(program(), "r3-stamp-cost", &reference);
    assert_measured(&results, "r3-stamp-cost", &["CPU per plain publish", "stamped to plain"]);
}

#[test]
#[ignore = "long"]
fn long_compare_measures_every_cluster_case() {
    let results = compare_workloads("", "cluster", "");
    for (case, name) in [
        ("r3-publish-1-synced", "latency p50"),
        ("r3-publish-256", "rate"),
        ("r3-publish-4000", "rate"),
        ("r3-fetch", "rate"),
        ("r3-work-queue", "rate"),
        ("r3-kv-put-256", "rate"),
        ("r3-kv-get-1", "rate"),
        ("r3-kv-get-256", "rate"),
        ("r3-consumers-100", "rate"),
        ("r3-leader-killed", "elections"),
        ("r3-leader-paused", "elections"),
        ("r3-leader-killed", "longest delivery gap"),
        ("r3-leader-paused", "longest delivery gap"),
        ("r3-busy-cpu", "longest ack gap"),
        ("r3-streams", "create rate"),
        ("r3-catch-up", "catch-up"),
        ("r3-keys-fetch", "percent of unordered"),
        ("r3-keys-workers", "percent of one"),
        ("r3-keys-election", "first delivery"),
        ("r3-fair-cost", "CPU per fair job"),
        ("r3-fair-cost", "CPU per job with rules"),
    ] {
        assert!(figure(&results, case, name) > 0.0, "{name} of {case}");
    }
    assert!(figure_without_reference(&results, "r3-fair-burst", "after the kill") > 0.0);
}

/// A figure that only ours can have.
fn figure_without_reference(results: &[Value], case: &str, name: &str) -> f64 {
    let row = results.iter().find(|row| row["case"] == case && row["figure"] == name);
    let row = row.unwrap_or_else(|| panic!("no {name} of {case} in {results:#?}"));
    assert!(row["reference"].is_null(), "{row}");
    row["ours"].as_f64().unwrap_or_else(|| panic!("{row}"))
}

fn assert_tenants_measured(options: &str) {
    let results = compare_with(program(), "r3-tenants", &format!("--seconds 1 {options}"));
    let figure = |name| figure_without_reference(&results, "r3-tenants", name);
    for name in ["CPU per job with rules", "lookup by sequence", "lookup by subject", "urgent job"] {
        assert!(figure(name) > 0.0, "{name}");
    }
    for name in ["percent error: of shares", "percent error: of rates"] {
        assert!(figure(name) <= figure("percent error"), "{name}");
    }
}

#[test]
fn compare_measures_tenants() {
    assert_tenants_measured("--unconfined");
}

/// Needs root.
#[test]
#[ignore = "long"]
fn long_compare_measures_tenants_in_pods() {
    assert_tenants_measured("");
}

/// Asserts that these figures of a case are above zero.
fn assert_measured(results: &[Value], case: &str, names: &[&str]) {
    for name in names {
        assert!(figure(results, case, name) > 0.0, "{name} of {case}");
    }
}

#[test]
fn compare_measures_workloads_on_one_server() {
    let cases = "large-r1,events,kv-overwrite,json-s2,scale-subjects,scale-replay";
    let results = compare_workloads("", cases, "--replay-memory-mib 0");
    for case in ["large-r1", "json-s2"] {
        assert_measured(&results, case, &["rate", "read rate", "written per byte", "peak RSS"]);
    }
    assert!(figure(&results, "large-r1", "disk space") >= f64::from(4 << 20));
    for case in ["events", "scale-subjects"] {
        assert_measured(
            &results,
            case,
            &["publish rate", "entity read rate", "rare read rate", "purge rate"],
        );
    }
    assert_measured(&results, "kv-overwrite", &["rate", "disk space"]);
    assert_measured(&results, "scale-replay", &["start", "replay rate", "latency p99.9"]);
}

#[test]
fn compare_measures_latency_beside_other_streams() {
    let results = compare_workloads("", "latency-mixed", "");
    assert_measured(&results, "latency-mixed", &["latency p50", "background rate"]);
    assert!(["latency p50", "latency p99", "latency p99.9"].is_sorted_by_key(|name| figure(
        &results,
        "latency-mixed",
        name
    )));
}

#[test]
fn connections_beyond_the_limit_of_open_files_are_spread_over_a_cluster() {
    let results = compare_workloads("ulimit -n 600", "scale-connections", "--scale-connections 500");
    assert_measured(&results, "scale-connections", &["connect rate", "request rate", "RSS"]);
    assert_eq!(figure(&results, "scale-connections", "servers"), 2.0);
}

#[test]
#[ignore = "long"]
fn long_compare_measures_workloads_on_three_servers() {
    let results =
        compare_workloads("", "large-r3,object-r3,latency-alone,publishers-48,kv-watches,service", "");
    for case in ["large-r3", "publishers-48", "kv-watches", "service"] {
        assert_measured(&results, case, &["rate", "peak RSS"]);
    }
    assert!(figure(&results, "large-r3", "disk space") >= f64::from(3 * (4 << 20)));
    assert_measured(&results, "object-r3", &["put rate", "get rate", "written per byte"]);
    assert_measured(&results, "latency-alone", &["latency p99"]);
}

#[test]
fn compare_measures_full_streams() {
    let cases = "steady-r1-1,steady-r1-1k,steady-queue";
    let results = compare_workloads("", cases, "--limit-mib 2");
    cases.split(',').for_each(|case| assert_measured(&results, case, &["rate"]));
}

#[test]
#[ignore = "long"]
fn long_compare_measures_every_steady_case() {
    let results = compare_workloads("", "steady", "--limit-mib 8");
    for case in ["steady-r1-256", "steady-r3-4000", "steady-r3-1k", "steady-r3-64k", "steady-workers"] {
        assert_measured(&results, case, &["rate"]);
    }
    assert_measured(&results, "steady-latency", &["latency p50"]);
    assert_measured(&results, "steady-leader-killed", &["elections"]);
}

#[test]
fn compare_counts_the_wake_ups_of_waiting_clients() {
    let cases = "publishers-32,kv-updates-32,publisher-memory,publishers-8-r1,workers-32,workers-32-confirmed,jobs-100,declare";
    let results = compare_workloads("", cases, "");
    cases.split(',').for_each(|case| assert_measured(&results, case, &["rate", "wake-ups each"]));
    assert_measured(&results, "publishers-8-r1", &["times the rate of one"]);
    assert_measured(&results, "jobs-100", &["written per job and server"]);
}

/// Needs root.
#[test]
#[ignore = "long"]
fn long_compare_replays_a_stream_larger_than_the_memory_limit() {
    let results = compare_workloads("", "scale-replay", "--replay-mib 300 --replay-memory-mib 256");
    assert_measured(&results, "scale-replay", &["replay rate"]);
    assert!(figure(&results, "scale-replay", "peak RSS") < f64::from(256 << 20));
}

/// Needs root.
#[test]
#[ignore = "long"]
fn long_compare_measures_the_disk_cases_on_cloud_volumes() {
    let results = compare_workloads("", "disk", "--volume-mib 256 --disk-mib 4");
    for case in ["write-1k-r1", "write-1k-r3", "write-events", "write-32k-encrypted", "write-32k-r3"] {
        assert!((1.0..10.0).contains(&figure(&results, case, "device bytes per byte")), "{case}");
    }
    // An ack takes at least one request to the device.
    for case in
        ["spread-r3", "cold-gets", "cold-replay", "streams-48-paced", "beside-import", "beside-rebuild"]
    {
        assert!(figure(&results, case, "latency p50") > 800_000.0, "{case}");
    }
}

/// Asserts that no row of the `readings` group has failed, on either server.
fn assert_readings_measured(results: &[Value]) {
    for row in
        ["start, clean", "start, killed", "site consumer", "read device", "put", "purge half", "purge all"]
    {
        assert_measured(results, "readings-r1", &[row]);
    }
    assert_measured(results, "readings-r1", &["store: files", "purge device: other ack p99"]);
    assert!(
        results.iter().all(|row| row["ours"].is_number() && row["reference"].is_number()),
        "{results:#?}"
    );
}

#[test]
fn compare_measures_a_stream_of_readings() {
    assert_readings_measured(&compare_with(program(), "readings-r1", "--readings-mib 2 --unconfined"));
}

/// Needs root.
#[test]
#[ignore = "long"]
fn long_compare_measures_readings_in_pods() {
    let results = compare_with(program(), "readings", "--readings-mib 8");
    assert_readings_measured(&results);
    assert_measured(&results, "readings-r1", &["read device: disk reads each"]);
    assert_measured(&results, "readings-failover", &["failover", "failover: elections"]);
}

const SHAPE_SIZES: &str = "--messages 6000 --entities 500 --readers 4 --watchers 3 --watched-keys 500 --filled-streams 3 \
    --streams-mib 2 --filled-volume-mib 32";

fn assert_shapes_measured(results: &[Value]) {
    assert_measured(
        results,
        "shapes-readers",
        &["filter for all", "dense filter", "sparse filter: times one reader"],
    );
    for case in ["shapes-watchers-1", "shapes-watchers-5"] {
        assert_measured(results, case, &["longest put"]);
        assert_eq!(figure(results, case, "longest put: served"), 3.0);
    }
    assert_measured(results, "shapes-streams", &["idle", "start, clean: percent of the messages"]);
    assert_measured(results, "shapes-volume", &["fill", "put: CPU each"]);
    for case in ["shapes-holds", "shapes-holds-memory"] {
        assert_measured(results, case, &["subjects page", "lower history: longest wait"]);
    }
    assert!(
        results.iter().all(|row| row["ours"].is_number() && row["reference"].is_number()),
        "{results:#?}"
    );
}

#[test]
fn compare_measures_shapes() {
    assert_shapes_measured(&compare_with(program(), "shapes", &format!("{SHAPE_SIZES} --unconfined")));
}

/// Needs root.
#[test]
#[ignore = "long"]
fn long_compare_measures_shapes_in_pods() {
    assert_shapes_measured(&compare_with(
        program(),
        "shapes",
        &format!("{SHAPE_SIZES} --filled-volume-mib 512"),
    ));
}

fn install_script(path: &Path, script: &str) {
    // A file that this process has written could still be open in another test's child, and then cannot be run.
    let mut install = Command::new("sh");
    install.args(["-c", r#"printf %s "$1" > "$0" && chmod +x "$0""#]).arg(path).arg(script);
    assert!(install.status().unwrap().success());
}

#[test]
fn a_cluster_is_killed_unless_it_must_stop_cleanly() {
    for (options, clean_stops) in [(&[][..], 0), (&["--clean-stop"], 3)] {
        let directory = tempfile::tempdir().unwrap();
        let (server, log) = (directory.path().join("server"), directory.path().join("log"));
        install_script(&server, &format!("#!/bin/sh\nexec {:?} \"$@\" 2>> {log:?}\n", testkit::broker()));
        let mut command = program();
        command.args("measure --cases r3-publish-256 --seconds 0.1".split(' ')).args(options);
        let output = command.arg("--ours").arg(&server).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let log = std::fs::read_to_string(log).unwrap();
        assert_eq!(log.matches("Server Exiting").count(), clean_stops, "{log}");
    }
}

#[test]
fn a_row_that_fails_is_reported_and_the_others_run() {
    let directory = tempfile::tempdir().unwrap();
    let (server, starts) = (directory.path().join("server"), directory.path().join("starts"));
    let broker = testkit::broker();
    // The second start fails.
    let script =
        format!("#!/bin/sh\necho >> {starts:?}\n[ $(wc -l < {starts:?}) -ne 2 ] && exec {broker:?} \"$@\"\n");
    install_script(&server, &script);
    let mut command = program();
    command.args("measure --cases readings-r1 --readings-mib 2 --unconfined --seconds 0.1 --json".split(' '));
    let output = command.arg("--ours").arg(&server).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let rows: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    let failed = Vec::from_iter(rows.iter().filter(|row| !row["value"].is_number()));
    assert_eq!(failed.len(), 1, "{output:?}");
    assert!(failed[0]["figure"] == "start, clean" && failed[0]["value"] == "failed", "{failed:?}");
}

#[test]
fn each_round_runs_all_cases() {
    let server = reference();
    let mut command = program();
    command.args(["compare", "--cases", "request,publish-16", "--rounds", "2", "--seconds", "0.05"]);
    let output = command.arg("--ours").arg(&server).arg("--reference").arg(&server).output().unwrap();
    let progress = String::from_utf8_lossy(&output.stderr);
    let order = progress.lines().filter_map(|line| line.strip_prefix("bench: ")?.strip_suffix(" of 2"));
    let expected = ["request, round 1", "publish-16, round 1", "request, round 2", "publish-16, round 2"];
    assert!(output.status.success() && order.eq(expected), "{progress}");
}

#[test]
fn sync_measures_the_disk() {
    let directory = tempfile::tempdir().unwrap();
    let output = bench(&["sync", "--directory", directory.path().to_str().unwrap(), "--seconds", "0.2"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.lines().count() == 9, "{output:?}");
    assert!(
        text.contains("| sync | bare server: rate | ")
            && text.contains("| sync | 4 KiB: sync p50 | ")
            && text.contains("| sync | 1 MiB: bytes per second | "),
        "{text}"
    );
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "something was left behind");
}

#[test]
fn a_case_that_restarts_its_server_needs_one_of_its_own() {
    let port = testkit::ReservedPort::any();
    let free = port.address().to_string();
    let output = bench(&["run", "--server", &free, "js-start"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && errors.contains("restarts its server, which only compare can"),
        "{errors}"
    );
}

#[test]
fn a_program_that_is_no_server_is_reported_with_its_words() {
    let itself = env!("CARGO_BIN_EXE_bench");
    let output = bench(&["compare", "--ours", itself, "--reference", itself, "--cases", "publish-16"]);
    assert!(!output.status.success());
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains(&format!("cannot start {itself}")), "{errors}");
    assert!(errors.contains("ended with exit status: 1; its log: Error: unknown argument"), "{errors}");
}

#[test]
fn run_against_nobody_says_so() {
    let port = testkit::ReservedPort::any();
    let free = port.address().to_string();
    let output = bench(&["run", "--server", &free, "publish-16"]);
    assert!(!output.status.success());
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains(&format!("cannot connect to {free}")), "{errors}");
}
