//! Follows `docs/guides/applications.md` with each of its programs.

use std::collections::BTreeSet;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::jetstream_cluster::{JetStreamCluster, recovers};
use testkit::{Server, Target};
use tokio::process::Child;

use super::client_programs::{Language, Programs};
use super::replay;

fn start(programs: &Programs, server: &Server, words: &str, outage: &str) -> Child {
    let mut command = programs.example("parcels", server);
    command.args(words.split(' ')).env("OUTAGE", outage).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// What the program has printed, or its error.
async fn finish(child: Child) -> Result<String, String> {
    let output = child.wait_with_output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_owned();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

async fn stop(child: Child) -> String {
    kill_process(Pid::from_raw(child.id().unwrap().cast_signed()).unwrap(), Signal::TERM).unwrap();
    finish(child).await.unwrap()
}

async fn await_idle(cluster: &JetStreamCluster, dead_letters: u64) {
    recovers("the worker has answered all events", async || {
        let info = cluster.try_api(0, "CONSUMER.INFO.parcels.tracking", &Value::Null).await?;
        let is_idle = info["num_pending"] == 0 && info["num_ack_pending"] == 0;
        (is_idle && info["dead_letters"]["stored"] == dead_letters)
            .then_some(())
            .ok_or_else(|| info.to_string())
    })
    .await;
}

async fn follow_guide(language: Language) {
    let programs = Programs::install(language).await;
    let mut cluster = JetStreamCluster::start(&Target::myelin(), 3).await;
    let run = async |server: &Server, words: &str| finish(start(&programs, server, words, "none")).await;
    for _ in ["creates", "changes nothing"] {
        assert_eq!(run(&cluster[0], "setup").await.unwrap(), "ready");
    }

    let services = [0, 1].map(|at| start(&programs, &cluster[at], "serve", ""));
    for server in &cluster.servers()[..2] {
        assert_eq!(recovers("a clerk", async || run(server, "ask Oslo").await).await, "5 EUR to Oslo");
    }
    let mut numbers = BTreeSet::new();
    for rival in [0, 1, 2, 0, 1, 2].map(|at| start(&programs, &cluster[at], "number", "")) {
        numbers.insert(finish(rival).await.unwrap().parse::<u64>().unwrap());
    }
    assert_eq!(numbers, BTreeSet::from_iter(1..=6));

    assert_eq!(run(&cluster[0], "publish 1 posted Oslo").await.unwrap(), "sequence 1, duplicate false");
    cluster.await_replicas(0, "parcels").await;
    cluster.move_leader("parcels", 2).await;
    // A leader that hangs makes the first attempt time out.
    cluster[2].signal(Signal::STOP);
    assert_eq!(run(&cluster[0], "publish 1 posted Oslo").await.unwrap(), "sequence 1, duplicate true");
    cluster[2].kill().await;
    for event in ["2 posted Rome", "2 sorted Milan", "1 sorted Bergen", "3 posted "] {
        run(&cluster[0], &format!("publish {event}")).await.unwrap();
    }

    let worker = start(&programs, &cluster[0], "work", "Rome");
    await_idle(&cluster, 2).await;
    let tracked = "parcels.1.posted Oslo\nparcels.1.sorted Bergen\nparcels.2.sorted Milan\nstopped";
    assert_eq!(stop(worker).await, tracked);
    replay::expect(&cluster[0], "count failed", 0, "1      parcels/tracking  terminated no place").await;
    replay::expect(&cluster[0], "replay failed --reason max_deliver", 0, "1 dead letter replayed").await;
    let worker = start(&programs, &cluster[1], "work", "none");
    await_idle(&cluster, 2).await;
    assert_eq!(stop(worker).await, "parcels.2.posted Rome\nstopped");
    for service in services {
        assert_eq!(stop(service).await, "stopped");
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_go_application_works() {
    follow_guide(Language::Go).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_python_application_works() {
    follow_guide(Language::Python).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_the_javascript_application_works() {
    follow_guide(Language::JavaScript).await;
}
