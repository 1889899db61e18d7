//! The command line.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::cases::{Case, Settings, ShapeSizes, Sizes, defaults, find};
use crate::server::is_mosquitto;
use crate::volume::Backing;

/// What is printed for `--help` and no arguments.
pub(crate) const HELP: &str = "\
Load generator for NATS servers.

  bench compare --ours PROGRAM --reference PROGRAM [--cases NAME,NAME] [--rounds 3] [options]
      Starts both servers alternately, a fresh process for each case and round, and prints the figures side by side.
      The reference is nats-server or, for the mqtt and mqtt5 cases, a program named mosquitto.
  bench measure --ours PROGRAM [--cases NAME,NAME] [options]
      One round of the same, without a reference.
  bench run --server ADDRESS:PORT [--pid PID] [options] [CASE ...]
      Runs cases against a server that is running; with its process id also CPU and memory.
  bench sync [--directory DIRECTORY] [--seconds N]
      What the disk can do: the cost of one synced write, and synced bytes per second.
  bench volume --volume-mib N [--volume-in-file]
      Mounts a model of a cloud volume, prints its path, and keeps it until the standard input ends.
      The input lines lift and limit switch its limits off and on, and remount empties its caches.

Options:
  --seconds N         measured time of each case (default 3, fractions allowed, at most 60)
  --connections N     idle connections (default 10000)
  --subscriptions N   subscriptions of one connection (default 100000)
  --accounts N        JWT accounts, and users that log in (default 10000)
  --messages N        stored messages that are read, deleted, restarted on (default 1000000)
  --subjects N        subjects of one stream (default 1000000)
  --keys N            keys of a bucket (default 100000)
  --streams N         idle streams (default 10000)
  --consumers N       idle consumers of one stream (default 10000)
  --r3-streams N      idle R3 streams (default 1000)
  --catch-up-mib N    size of the stream that an empty replica copies (default 2048)
  --volume-mib N      give each server a model of a cloud volume of this size; needs root and three times that memory
  --volume-in-file    keep the volumes in sparse files in TMPDIR instead of memory
  --always-sync       give both servers sync_interval: always
  --cores N           let JetStream servers start as many threads as on N cores
  --pin               server and generator on one core each
  --system-calls      count the system calls of the workloads with `perf`, which needs root and slows them
  --clean-stop        stop clusters with SIGTERM instead of SIGKILL, so that an instrumented build writes its profile
  --json              JSON instead of a Markdown table

Sizes of the workloads, disk, steady and scale groups:
  --limit-mib N           payloads that the stream of a steady case holds (default 256)
  --disk-mib N            payloads that a disk case publishes (default 384)
  --large-mib N           stream of large messages (default 1024)
  --message-kib N         one large message (default 64, at most 1000)
  --object-mib N          object (default 256)
  --paced-messages N      messages whose latency is measured, 500 a second (default 10000)
  --background-mib N      load beside them, per second (default 20)
  --events N              events (default 2000000)
  --entities N            ids in their subjects (default 100000)
  --overwritten-keys N    keys that are overwritten (default 200000)
  --json-mib N            JSON in the compressed stream (default 500)
  --fleet-sessions N      persistent MQTT sessions, of which --connections stay connected (default 30000)
  --scale-connections N   connections (default 100000)
  --scale-subjects N      subjects (default 10000000)
  --replay-mib N          stream that is replayed from a cold cache (default 20480)
  --replay-memory-mib N   the server's cgroup limit meanwhile, which needs root; 0 for none (default 512)

Options of the readings group:
  --readings-mib N    size of the stream; the bucket and the R3 stream follow it (default 20480)
  --row-seconds N     time after which a row is reported as timed out (default 60)
  --unconfined        no cgroups and volumes of its own, which need root

Options of the shapes group, besides --messages, --entities, --row-seconds and --unconfined:
  --readers N             filtered consumers at different places (default 1000)
  --watchers N            watchers that start (default 1000)
  --watched-keys N        keys of their bucket (default 2000000)
  --filled-streams N      streams with data (default 5000)
  --streams-mib N         size of those together (default 10240)
  --filled-volume-mib N   volume that is filled; its bucket has 1000 keys for each MiB (default 1024)

r3-tenants has a backlog of five times --messages, measures shares and rates for --seconds, and takes --unconfined.

Groups and their cases (default: all but mqtt5, disk, steady, scale, readings and shapes; run leaves out cases that start or stop servers):
  core       publish-16 publish-128 publish-1024 deliver-16 deliver-128 deliver-1024 deliver-16k deliver-256k
             lagging-1k lagging-16k lagging-256k cli-1k cli-16k cli-256k fan-out-5 fan-out-100 queue-8
             request connections subscriptions
  access     websocket-128 tls-128 route-128 websocket-connections jwt-logins jwt-accounts
  edge       leafnode-128 gateway-128 mqtt-qos0 mqtt-qos1-100 leafnode-connections mqtt-connections
  jetstream  js-publish-1 js-publish-256 js-publish-4000 js-spread-4000 (these four also with -synced)
             js-memory-4000 js-fetch js-ordered js-ordered-pull js-push js-work-queue kv-put-1 kv-put-256
             kv-get-1 kv-get-256 kv-watch js-last-per-subject js-multi-last js-start js-start-killed
             js-start-streams js-start-streams-killed js-streams js-spread-256 js-consumers js-ephemeral
             js-subjects js-interior js-acks
  cluster    r3-publish-1-synced r3-publish-256 r3-publish-4000 r3-fetch r3-work-queue r3-kv-put-256
             r3-kv-get-1 r3-kv-get-256 r3-consumers-100 r3-leader-killed r3-leader-paused r3-busy-cpu r3-streams
             r3-catch-up r3-keys-fetch r3-keys-workers r3-keys-election r3-fair-cost r3-fair-burst
  workloads  large-r1 large-r3 object-r3 latency-alone latency-mixed publishers-1 publishers-32
             publishers-64-r1 kv-updates-32 publishers-48 publisher-memory workers-32
             workers-32-confirmed jobs-100 declare kv-watches events kv-overwrite json-s2
             service, and deliver-16k js-acks js-interior from above
  mqtt5      mqtt5-qos0 mqtt5-qos1-100 mqtt5-connections
  disk       write-1k-r1 write-1k-r3 write-events write-32k-encrypted write-32k-r3 publishers-8-r1
             spread-r3 cold-gets cold-replay streams-48 streams-48-paced beside-nothing beside-import
             beside-rebuild beside-shrink
  steady     steady-r1-1 steady-r1-256 steady-r1-1k steady-r3-4000 steady-r3-1k steady-r3-64k
             steady-queue steady-workers steady-latency steady-leader-killed
  scale      scale-connections scale-subjects scale-replay
  readings   readings-r1 readings-failover
  shapes     shapes-readers shapes-watchers-1 shapes-watchers-5 shapes-streams shapes-volume shapes-holds
             shapes-holds-memory
  (no group) mqtt-fleet r3-tenants r3-stamp-cost

Stores are created in TMPDIR: point it at the disk you want to measure. The cli cases run `nats` from PATH,
and the r3-leader cases and the workloads, disk, steady and scale groups `bench-driver`, which is built from testing/bench/driver.
";

/// What to do.
#[derive(Debug)]
pub(crate) enum Command {
    Help,
    Version,
    Compare { programs: [PathBuf; 2], rounds: usize },
    Measure { program: PathBuf },
    Run { server: SocketAddr, process: Option<u32> },
    Sync { directory: PathBuf },
    Volume { mebibytes: u64 },
}

/// The whole command line.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) command: Command,
    pub(crate) cases: Vec<(&'static str, Case)>,
    pub(crate) settings: Settings,
    pub(crate) volume_mebibytes: Option<u64>,
    pub(crate) volume_backing: Backing,
    pub(crate) always_syncs: bool,
    pub(crate) cores: Option<u64>,
    pub(crate) counts_system_calls: bool,
    pub(crate) stops_cleanly: bool,
    pub(crate) pin: bool,
    pub(crate) json: bool,
}

const SECONDS_MAX: f64 = 60.0;
const ROUNDS_MAX: usize = 100;
const COUNT_MAX: u64 = 10_000_000;
/// A message must fit in the default `max_payload`.
const MESSAGE_KIBIBYTES_MAX: u64 = 1000;

const DEFAULTS: Settings = Settings {
    duration: Duration::from_secs(3),
    connections: 10_000,
    subscriptions: 100_000,
    accounts: 10_000,
    messages: 1_000_000,
    subjects: 1_000_000,
    keys: 100_000,
    streams: 10_000,
    consumers: 10_000,
    replicated_streams: 1000,
    catch_up_mebibytes: 2048,
    readings_mebibytes: 20 * 1024,
    row_seconds: 60,
    is_confined: true,
    sizes: Sizes {
        disk_mebibytes: 384,
        limit_mebibytes: 256,
        large_mebibytes: 1024,
        message_kibibytes: 64,
        object_mebibytes: 256,
        paced_messages: 10_000,
        background_mebibytes: 20,
        events: 2_000_000,
        entities: 100_000,
        overwritten_keys: 200_000,
        json_mebibytes: 500,
        fleet_sessions: 30_000,
        scale_connections: 100_000,
        scale_subjects: 10_000_000,
        replay_mebibytes: 20 * 1024,
        replay_memory_mebibytes: 512,
    },
    shapes: ShapeSizes {
        readers: 1000,
        watchers: 1000,
        watched_keys: 2_000_000,
        streams: 5000,
        streams_mebibytes: 10 * 1024,
        volume_mebibytes: 1024,
    },
};

const NO_OPTIONS: Options = Options {
    command: Command::Help,
    cases: Vec::new(),
    settings: DEFAULTS,
    volume_mebibytes: None,
    volume_backing: Backing::Memory,
    always_syncs: false,
    cores: None,
    counts_system_calls: false,
    stops_cleanly: false,
    pin: false,
    json: false,
};

/// Reads the arguments after the program's name.
pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options> {
    let (mut ours, mut reference, mut server, mut process, mut rounds) = (None, None, None, None, 3);
    let mut directory = std::env::temp_dir();
    let mut options = NO_OPTIONS;
    let verb = arguments.next().unwrap_or_else(|| "--help".into());
    while let Some(name) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{name} needs a value"));
        match name.as_str() {
            "--ours" => ours = Some(PathBuf::from(value()?)),
            "--reference" => reference = Some(PathBuf::from(value()?)),
            "--server" => server = Some(number(&name, &value()?)?),
            "--pid" => process = Some(number(&name, &value()?)?),
            "--rounds" => rounds = number(&name, &value()?)?,
            "--seconds" => options.settings.duration = seconds(&value()?)?,
            "--connections" => options.settings.connections = number(&name, &value()?)?,
            "--subscriptions" => options.settings.subscriptions = number(&name, &value()?)?,
            "--directory" => directory = PathBuf::from(value()?),
            "--cases" => {
                for case in value()?.split(',') {
                    options.cases.extend(find(case)?);
                }
            }
            "--cores" => options.cores = Some(count(&name, &value()?)?),
            "--volume-mib" => options.volume_mebibytes = Some(count(&name, &value()?)?),
            "--volume-in-file" => options.volume_backing = Backing::File,
            "--unconfined" => options.settings.is_confined = false,
            "--always-sync" => options.always_syncs = true,
            "--system-calls" => options.counts_system_calls = true,
            "--clean-stop" => options.stops_cleanly = true,
            "--pin" => options.pin = true,
            "--json" => options.json = true,
            "--help" | "-h" => return Ok(options),
            case if !case.starts_with('-') && verb == "run" => options.cases.extend(find(case)?),
            "--replay-memory-mib" => {
                options.settings.sizes.replay_memory_mebibytes = number::<u32>(&name, &value()?)?.into();
            }
            _ => match size_option(&mut options.settings, &name) {
                Some(size) => *size = count(&name, &value()?)?,
                None => bail!("unknown argument {name}; see bench --help"),
            },
        }
    }
    ensure!((1..=ROUNDS_MAX).contains(&rounds), "--rounds {rounds}: 1 to {ROUNDS_MAX} are possible");
    let size = options.settings.sizes.message_kibibytes;
    ensure!(size <= MESSAGE_KIBIBYTES_MAX, "--message-kib {size}: at most {MESSAGE_KIBIBYTES_MAX}");
    if options.cases.is_empty() {
        options.cases = defaults().filter(|(_, case)| verb != "run" || !case.controls_servers()).collect();
    }
    options.command = match verb.as_str() {
        "compare" => {
            let programs = [ours.context("--ours is missing")?, reference.context("--reference is missing")?];
            check_reference(&programs[1], &options.cases)?;
            Command::Compare { programs, rounds }
        }
        "measure" => Command::Measure { program: ours.context("--ours is missing")? },
        "run" => Command::Run { server: server.context("--server is missing")?, process },
        "volume" => {
            Command::Volume { mebibytes: options.volume_mebibytes.context("--volume-mib is missing")? }
        }
        "sync" => Command::Sync { directory },
        "--help" | "-h" | "help" => Command::Help,
        "--version" => Command::Version,
        _ => bail!("unknown command {verb}; see bench --help"),
    };
    Ok(options)
}

fn check_reference(program: &Path, cases: &[(&str, Case)]) -> Result<()> {
    let other = cases.iter().find(|(_, case)| !matches!(case, Case::Mqtt(..) | Case::Fleet));
    if let Some((name, _)) = other.filter(|_| is_mosquitto(program)) {
        bail!("Mosquitto cannot run the case {name}; choose MQTT cases, as in --cases mqtt5,mqtt-qos0");
    }
    Ok(())
}

/// The size that an option sets.
fn size_option<'a>(settings: &'a mut Settings, name: &str) -> Option<&'a mut u64> {
    let sizes = &mut settings.sizes;
    Some(match name {
        "--accounts" => &mut settings.accounts,
        "--messages" => &mut settings.messages,
        "--subjects" => &mut settings.subjects,
        "--keys" => &mut settings.keys,
        "--streams" => &mut settings.streams,
        "--consumers" => &mut settings.consumers,
        "--r3-streams" => &mut settings.replicated_streams,
        "--catch-up-mib" => &mut settings.catch_up_mebibytes,
        "--readings-mib" => &mut settings.readings_mebibytes,
        "--row-seconds" => &mut settings.row_seconds,
        "--disk-mib" => &mut sizes.disk_mebibytes,
        "--limit-mib" => &mut sizes.limit_mebibytes,
        "--large-mib" => &mut sizes.large_mebibytes,
        "--message-kib" => &mut sizes.message_kibibytes,
        "--object-mib" => &mut sizes.object_mebibytes,
        "--paced-messages" => &mut sizes.paced_messages,
        "--background-mib" => &mut sizes.background_mebibytes,
        "--events" => &mut sizes.events,
        "--entities" => &mut sizes.entities,
        "--overwritten-keys" => &mut sizes.overwritten_keys,
        "--json-mib" => &mut sizes.json_mebibytes,
        "--fleet-sessions" => &mut sizes.fleet_sessions,
        "--scale-connections" => &mut sizes.scale_connections,
        "--scale-subjects" => &mut sizes.scale_subjects,
        "--replay-mib" => &mut sizes.replay_mebibytes,
        "--readers" => &mut settings.shapes.readers,
        "--watchers" => &mut settings.shapes.watchers,
        "--watched-keys" => &mut settings.shapes.watched_keys,
        "--filled-streams" => &mut settings.shapes.streams,
        "--streams-mib" => &mut settings.shapes.streams_mebibytes,
        "--filled-volume-mib" => &mut settings.shapes.volume_mebibytes,
        _ => return None,
    })
}

fn number<T: std::str::FromStr<Err: std::error::Error + Send + Sync + 'static>>(
    name: &str,
    text: &str,
) -> Result<T> {
    text.parse().with_context(|| format!("{name} {text}"))
}

/// A number of things of which there are some, and not more than names have digits for.
fn count(name: &str, text: &str) -> Result<u64> {
    let count = number(name, text)?;
    ensure!((2..=COUNT_MAX).contains(&count), "{name} {text}: 2 to {COUNT_MAX} are possible");
    Ok(count)
}

fn seconds(text: &str) -> Result<Duration> {
    let seconds: f64 = number("--seconds", text)?;
    ensure!(seconds > 0.0 && seconds <= SECONDS_MAX, "--seconds {text}: more than 0, at most {SECONDS_MAX}");
    Ok(Duration::from_secs_f64(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cases::all;

    fn read(line: &str) -> Result<Options> {
        parse(line.split_ascii_whitespace().map(str::to_owned))
    }

    #[test]
    fn compare_takes_programs_cases_and_bounds() {
        let options =
            read("compare --ours a --reference b --cases request,fan-out-5 --seconds 0.5 --rounds 2")
                .unwrap();
        assert_eq!(options.cases.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["request", "fan-out-5"]);
        assert_eq!(options.settings.duration, Duration::from_millis(500));
        assert!(matches!(options.command, Command::Compare { rounds: 2, .. }));
    }

    #[test]
    fn run_takes_cases_as_words_and_all_by_default() {
        let options = read("run --server 127.0.0.1:4222 publish-16 --pin").unwrap();
        assert_eq!(options.cases.len(), 1);
        assert!(options.pin);
        assert_eq!(
            read("run --server 127.0.0.1:4222").unwrap().cases.len(),
            defaults().count()
                - crate::cases::WORKLOADS.len()
                - 4
                - crate::cases::CLUSTER.len()
                - crate::cases::ACCESS.len()
                - crate::cases::EDGE.len()
        );
        assert_eq!(
            read("compare --ours a --reference b").unwrap().cases.len(),
            all().count()
                - [
                    "disk",
                    "steady",
                    "scale",
                    "readings",
                    "shapes",
                    "mqtt5",
                    "mqtt-fleet",
                    "r3-tenants",
                    "r3-stamp-cost"
                ]
                .map(|name| find(name).unwrap().len())
                .iter()
                .sum::<usize>()
        );
        assert!(matches!(read("sync --directory /x").unwrap().command, Command::Sync { .. }));
    }

    #[test]
    fn wrong_arguments_are_named() {
        for (line, part) in [
            ("compare --ours a", "--reference is missing"),
            ("measure", "--ours is missing"),
            ("run --server x", "--server x"),
            ("run --server 127.0.0.1:1 nothing", "unknown case nothing"),
            ("run --server 127.0.0.1:1 --seconds 61", "at most 60"),
            ("run --server 127.0.0.1:1 --seconds NaN", "at most 60"),
            ("compare --ours a --reference b --rounds 0", "--rounds 0"),
            ("compare --ours", "--ours needs a value"),
            ("run --server 127.0.0.1:1 --keys 1", "--keys 1: 2 to"),
            ("compare --message-kib 1024", "--message-kib 1024: at most 1000"),
            ("compare word", "unknown argument word"),
            ("fly", "unknown command fly"),
        ] {
            let error = format!("{:#}", read(line).unwrap_err());
            assert!(error.contains(part), "{line}: {error}");
        }
    }

    #[test]
    fn help_lists_every_case() {
        assert!(matches!(read("").unwrap().command, Command::Help));
        let named = |(name, _): &(&str, Case)| HELP.contains(name.strip_suffix("-synced").unwrap_or(name));
        assert!(all().all(|case| named(&case)));
    }
}
