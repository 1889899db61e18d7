//! Measures each subcommand at N and 10 N of what it handles, or of what is stored beside that, and prints a table.
//!
//! Times are only printed. The requests and their answers may grow no faster than the work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use serde_json::json;
use testkit::jetstream::{CONFIG, JetStream, ack_subject};
use testkit::jetstream_cluster::recovers;
use testkit::s3::S3;
use testkit::s3::mock::Mock;
use testkit::{Builder, Server, Target};
use tokio::process::Command;

const STREAMS: usize = 100;
const MESSAGES: usize = 10_000;
const COPIES: usize = 100;
/// Polls and continuous backups add at most one request in this time, so a slow machine does not fail the test.
const POLL_MILLISECONDS: u64 = 100;

/// What is ten times as large in the second run, with its first size.
#[derive(Clone, Copy)]
enum Grows {
    Handled(usize, &'static str),
    Beside(usize, &'static str),
}
use Grows::{Beside, Handled};

struct Row {
    name: String,
    grows: Grows,
    /// The elapsed time, and the CPU time of the command and of the servers.
    milliseconds: [u128; 3],
    /// The requests to servers, the KiB that those have sent, and the requests to the bucket.
    counts: [u64; 3],
}

struct Meter {
    scale: usize,
    bucket_requests: Arc<AtomicU64>,
    rows: Vec<Row>,
    /// They fail the test after it has printed the table.
    faults: Vec<String>,
}

impl Meter {
    async fn counts(&self, servers: &[&Server]) -> [u64; 3] {
        let (mut requests, mut bytes) = (0, 0);
        for server in servers {
            let varz = server.get_json("/varz").await;
            requests += varz["in_msgs"].as_u64().unwrap();
            bytes += varz["out_bytes"].as_u64().unwrap();
        }
        [requests, bytes >> 10, self.bucket_requests.load(Ordering::Relaxed)]
    }

    /// Runs a command in the first server's directory. A shell expands the line, and reports the CPU time.
    async fn run(&mut self, servers: &[&Server], line: &str, grows: Grows) {
        let address = |at: usize| servers[at].client_addr().to_string();
        let mut command = Command::new("bash");
        command.args(["-c", &format!("TIMEFORMAT='%3U %3S'; time \"$0\" {line} > /dev/null")]);
        command.arg(testkit::broker()).current_dir(servers[0].dir()).kill_on_drop(true).envs([
            ("NATS_URL", address(0)),
            ("MYELIN_BACKUP_SERVER", format!("nats://sys:sys@{}", address(0))),
            ("MYELIN_MIGRATE_FROM", address(0)),
            ("MYELIN_MIGRATE_TO", address(servers.len() - 1)),
        ]);
        let cpu = || servers.iter().map(|server| server.cpu_time().as_millis()).sum::<u128>();
        let (before, cpu_before, started) = (self.counts(servers).await, cpu(), Instant::now());
        let output = command.output().await.unwrap();
        let (elapsed, cpu) = (started.elapsed().as_millis(), cpu() - cpu_before);
        let errors = String::from_utf8(output.stderr).unwrap();
        self.faults.extend((!output.status.success()).then(|| format!("{line}: {errors}")));
        let times = errors.lines().last().unwrap().split(' ');
        let own = times.map(|time| time.replace(['.', ','], "").parse::<u128>().unwrap()).sum();
        let (name, after) = (line.replace(" -c server.conf", ""), self.counts(servers).await);
        self.rows.push(Row {
            name,
            grows,
            milliseconds: [elapsed, own, cpu],
            counts: [0, 1, 2].map(|at| after[at] - before[at]),
        });
    }
}

async fn server(config: &str) -> (Server, JetStream) {
    let server = Builder::new(&Target::myelin()).config(config).monitoring().start().await;
    let js = JetStream::connect(&server).await;
    (server, js)
}

async fn publish(js: &mut JetStream, count: usize, subject: impl Fn(usize) -> String) {
    for number in 1..count {
        js.client.publish(&subject(number), "job").await;
    }
    js.publish(&subject(count), "job").await;
}

/// Streams with one message and one consumer each.
async fn create_streams(js: &mut JetStream, prefix: &str, count: usize) {
    for name in (0..count).map(|number| format!("{prefix}{number}")) {
        js.stream(json!({"name": name})).await;
        let metadata = json!({"myelin.dev/intended-problems": "NoReaders"});
        js.consumer(&name, json!({"durable_name": "w", "ack_policy": "explicit", "metadata": metadata}))
            .await;
        js.publish(&name, "job").await;
    }
}

/// A stream with many messages, each on its own subject.
async fn create_large(js: &mut JetStream, count: usize) {
    js.stream(json!({"name": "LARGE", "subjects": ["large.>"]})).await;
    publish(js, count, |number| format!("large.{number}")).await;
}

/// The key `big` has the older half of the jobs, and `small` the last ten. The others have five each.
async fn create_queue(js: &mut JetStream, count: usize) {
    js.stream(json!({"name": "WORK", "subjects": ["work.>"], "retention": "workqueue"})).await;
    js.stream(json!({"name": "DEAD", "subjects": ["dead"]})).await;
    let config = json!({
        "durable_name": "w", "ack_policy": "explicit", "fairness_key": "tokens:2", "dead_letter_subject": "dead",
    });
    js.consumer("WORK", config).await;
    let subject = |number| match number {
        _ if number <= count / 2 => format!("work.big.{number}"),
        _ if number > count - 10 => format!("work.small.{}", count - number),
        _ => format!("work.k{}.{number}", number / 5),
    };
    publish(js, count, subject).await;
}

async fn jobs(meter: &mut Meter) {
    let (server, mut js) = server(CONFIG).await;
    create_queue(&mut js, MESSAGES * meter.scale).await;
    let (handled, beside) = (Handled(MESSAGES, "jobs"), Beside(MESSAGES, "jobs"));
    for (line, grows) in [
        ("keys WORK w --limit 1000000", Handled(MESSAGES / 10, "keys")),
        ("keys WORK w --largest", Beside(MESSAGES / 10, "keys")),
        ("list WORK w --limit 1000000", handled),
        ("list WORK w", beside),
        ("list WORK w --state running", beside),
        ("show WORK w --subject work.small.0", beside),
        ("count WORK w --fairness-key big", beside),
        ("rules WORK w --set 'small weight=2'", beside),
        ("cancel WORK w --force --fairness-key small", beside),
        ("cancel WORK w --force --fairness-key big", Handled(MESSAGES / 2, "jobs")),
    ] {
        meter.run(&[&server], &format!("jobs {line}"), grows).await;
    }
}

async fn dead_letters(meter: &mut Meter) {
    let ((server, mut js), count) = (server(CONFIG).await, MESSAGES * meter.scale);
    create_queue(&mut js, count).await;
    for _ in 0..count / 500 {
        for job in js.fetch_wait("WORK", "w", 500).await {
            js.client.publish(ack_subject(&job), "+TERM failed").await;
        }
    }
    recovers("all dead letters", async || {
        let info = js.api("STREAM.INFO.DEAD", &json!(null)).await;
        if info["state"]["messages"] == count { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    let (handled, beside) = (Handled(MESSAGES, "dead letters"), Beside(MESSAGES, "dead letters"));
    for (line, grows) in [
        ("list DEAD", handled),
        ("count DEAD --by-key", handled),
        ("count DEAD --fairness-key small", Handled(MESSAGES, "dead letters searched")),
        ("list DEAD --limit 10", beside),
        ("count DEAD --since 2100-01-01T00:00:00Z", beside),
        ("count DEAD --until 2000-01-01T00:00:00Z", beside),
        ("replay DEAD --limit 10", beside),
        ("replay DEAD --republish --fairness-key big", Handled(MESSAGES / 2, "dead letters")),
        ("discard DEAD --force", Handled(MESSAGES / 2, "dead letters")),
    ] {
        meter.run(&[&server], &format!("dead-letters {line}"), grows).await;
    }
}

async fn migrate(meter: &mut Meter) {
    let ((source, mut js), (target, _)) = (server(CONFIG).await, server(CONFIG).await);
    create_large(&mut js, MESSAGES * meter.scale).await;
    meter.run(&[&source, &target], "migrate --cutover", Handled(MESSAGES, "messages")).await;
    let ((source, mut js), (target, mut other)) = (server(CONFIG).await, server(CONFIG).await);
    js.stream(json!({"name": "S", "retention": "workqueue", "subjects": ["s.>"]})).await;
    for number in 0..STREAMS * meter.scale {
        let (name, filter) = (format!("c{number}"), format!("s.{number}"));
        js.consumer("S", json!({"durable_name": name, "filter_subject": filter, "ack_policy": "explicit"}))
            .await;
    }
    meter.run(&[&source, &target], "migrate --cutover", Handled(STREAMS, "consumers")).await;
    let (source, mut js) = server(CONFIG).await;
    create_streams(&mut js, "s", 1).await;
    meter.run(&[&source, &target], "migrate --dry-run", Beside(STREAMS, "consumers on the target")).await;
    other.ok("STREAM.DELETE.S", json!(null)).await;
    create_streams(&mut js, "t", STREAMS * meter.scale).await;
    for mode in ["--dry-run", "--cutover", "--verify", "--rollback"] {
        meter.run(&[&source, &target], &format!("migrate {mode}"), Handled(STREAMS, "streams")).await;
    }
    meter.run(&[&source], "problems", Handled(STREAMS, "streams")).await;
    let request = "request -c server.conf '$JS.API.PROBLEMS'";
    meter.run(&[&source], request, Handled(STREAMS, "streams")).await;
    let (source, mut js) = server(CONFIG).await;
    create_streams(&mut js, "other", 1).await;
    meter.run(&[&source, &target], "migrate --dry-run", Handled(STREAMS, "streams on the target")).await;
}

async fn backup(meter: &mut Meter, s3: &S3) {
    let (bucket, count) = (Mock::start(s3.address()).await, Arc::clone(&meter.bucket_requests));
    bucket.answer(move |_| {
        count.fetch_add(1, Ordering::Relaxed);
        None
    });
    for grows in [Handled(MESSAGES, "messages"), Handled(STREAMS, "streams")] {
        let (Handled(size, noun) | Beside(size, noun)) = grows;
        let url = format!("url: \"s3://{}/{noun}-{}\"", testkit::s3::BUCKET, meter.scale);
        let config = crate::backup::config(&bucket.endpoint, &url);
        let (source, mut js) = server(&config).await;
        create_streams(&mut js, "s", if size == STREAMS { size * meter.scale } else { 1 }).await;
        create_large(&mut js, if size == MESSAGES { size * meter.scale } else { 1 }).await;
        for (line, grows) in [
            ("create all", grows),
            ("list -c server.conf", grows),
            ("verify -c server.conf", grows),
            ("export -c server.conf all", grows),
            ("export -c server.conf one --stream '$G/s0'", Beside(size, noun)),
            ("restore --stream '$G/s0=COPY'", Beside(size, noun)),
        ] {
            meter.run(&[&source], &format!("backup {line}"), grows).await;
        }
        drop(source);
        meter.run(&[&server(&config).await.0], "backup restore --from-other-cluster", grows).await;
    }
}

/// A copy that was set aside is a store with one stream.
async fn set_aside(meter: &mut Meter) {
    let (holder, _) = server(CONFIG).await;
    let copies = holder.dir().join("js/jetstream/set-aside");
    for (name, messages, count) in [("large", MESSAGES * meter.scale, 1), ("small", 1, COPIES * meter.scale)]
    {
        let (mut origin, mut js) = server(CONFIG).await;
        create_large(&mut js, messages).await;
        origin.stop().await;
        let store = origin.dir().join("js");
        let files = crate::jetstream::files(&store);
        let needed = files.iter().map(|file| file.strip_prefix(&store).unwrap());
        for file in needed.filter(|file| !file.starts_with("jetstream/wal")) {
            for number in 0..count {
                let to = copies.join(format!("{name}-{number}")).join(file);
                std::fs::create_dir_all(to.parent().unwrap()).unwrap();
                std::fs::copy(store.join(file), to).unwrap();
            }
        }
    }
    for (line, grows) in [
        ("list", Handled(COPIES, "copies")),
        ("export large-0", Handled(MESSAGES, "messages")),
        ("export large-0 out", Handled(MESSAGES, "messages")),
        ("export small-0", Beside(COPIES, "copies")),
        ("remove $(ls js/jetstream/set-aside)", Handled(COPIES, "copies")),
    ] {
        meter.run(&[&holder], &format!("set-aside {line} -c server.conf"), grows).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_subcommands_grow_no_faster_than_their_work() {
    let Some(s3) = S3::start().await else { return };
    let measure = async |scale| {
        let mut meter =
            Meter { scale, bucket_requests: Arc::default(), rows: Vec::new(), faults: Vec::new() };
        Box::pin(jobs(&mut meter)).await;
        Box::pin(dead_letters(&mut meter)).await;
        Box::pin(migrate(&mut meter)).await;
        Box::pin(set_aside(&mut meter)).await;
        Box::pin(backup(&mut meter, &s3)).await;
        meter
    };
    let (few, many) = (measure(1).await, measure(10).await);
    let mut faults = [few.faults, many.faults].concat();
    println!(
        "| Command | N | Elapsed, ms | Command CPU, ms | Server CPU, ms | Requests | Answers, KiB | To the bucket |"
    );
    for (few, many) in few.rows.iter().zip(&many.rows) {
        let (size, growth_max) = match few.grows {
            Handled(size, noun) => (format!("{size} {noun}"), 20),
            Beside(size, noun) => (format!("{size} {noun} beside"), 1),
        };
        let times =
            [0, 1, 2].map(|at| format!("{} / {}", few.milliseconds[at], many.milliseconds[at])).join(" | ");
        let counts = [0, 1, 2].map(|at| format!("{} / {}", few.counts[at], many.counts[at])).join(" | ");
        println!("| `{}` | {size} | {times} | {counts} |", few.name);
        let polls = many.milliseconds[0] as u64 / POLL_MILLISECONDS;
        let is_too_many = (0..3).any(|at| many.counts[at] > growth_max * (few.counts[at] + 5) + polls);
        faults.extend(is_too_many.then(|| format!("{} grows too fast with {size}", few.name)));
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
