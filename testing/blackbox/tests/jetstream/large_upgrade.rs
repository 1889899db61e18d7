//! A large store of the last release is upgraded, rolled back, written to, upgraded again and finalized.
//!
//! `MYELIN_UPGRADE_ROUNDS` is the number of readings per device at the beginning. Forty take a gibibyte.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use serde_json::{Value, json};
use testkit::jetstream::{JetStream, delivery};
use testkit::jetstream_cluster::{ACCOUNTS, recovers};
use testkit::{Builder, Server, Target, Wire};

const DEVICES: u64 = 100_000;
const SITES: u64 = 100;
/// Only the last message of a batch asks for an ack.
const BATCH: u64 = 2000;
/// The purged devices and the one that is read belong to this site.
const SITE: u64 = 7;

/// The model of the stream. The devices report in turn, so a sequence determines its message.
#[derive(Default)]
struct Readings {
    first: u64,
    last: u64,
    deleted: BTreeSet<u64>,
}

fn subject(sequence: u64) -> String {
    format!("r.{}.{}", sequence % SITES, sequence % DEVICES)
}

fn payload(sequence: u64) -> String {
    format!("{sequence:0230}")
}

impl Readings {
    fn live(&self, remainder: u64, period: u64) -> impl Iterator<Item = u64> {
        let all = (remainder..=self.last).step_by(period as usize);
        all.filter(|sequence| *sequence >= self.first && !self.deleted.contains(sequence))
    }

    async fn publish(&mut self, js: &mut JetStream, rounds: u64) {
        for _ in 0..rounds * DEVICES / BATCH {
            let mut frames = String::new();
            for sequence in self.last + 1..self.last + BATCH {
                let payload = payload(sequence);
                write!(frames, "PUB {} {}\r\n{payload}\r\n", subject(sequence), payload.len()).unwrap();
            }
            js.client.send(frames).await;
            self.last += BATCH;
            assert_eq!(js.publish(&subject(self.last), &payload(self.last)).await, self.last);
        }
    }

    /// Publishes a round, and removes a device, the oldest readings and one in the middle.
    async fn change(&mut self, js: &mut JetStream, step: u64) {
        self.publish(js, 1).await;
        let device = SITE + (step + 1) * SITES;
        let readings = Vec::from_iter(self.live(device, DEVICES));
        assert_eq!(
            js.ok("STREAM.PURGE.R", json!({"filter": subject(device)})).await["purged"],
            readings.len()
        );
        self.deleted.extend(readings);
        self.first += DEVICES / 2;
        js.ok("STREAM.PURGE.R", json!({"seq": self.first})).await;
        let erased = self.live(SITE, DEVICES).find(|sequence| *sequence > self.last / 2).unwrap();
        js.ok("STREAM.MSG.DELETE.R", json!({"seq": erased})).await;
        self.deleted.insert(erased);
    }

    async fn check(&self, js: &mut JetStream) {
        let (site, middle) = (format!("r.{SITE}.*"), self.first.midpoint(self.last));
        let state = js.ok("STREAM.INFO.R", json!({"subjects_filter": site})).await["state"].take();
        let messages = self.last + 1 - self.first - self.deleted.range(self.first..).count() as u64;
        let counters = ["first_seq", "last_seq", "messages"].map(|key| state[key].as_u64().unwrap());
        assert_eq!(counters, [self.first, self.last, messages]);
        for device in (SITE..DEVICES).step_by(SITES as usize) {
            let count = state["subjects"][subject(device)].as_u64().unwrap_or(0);
            assert_eq!(count, self.live(device, DEVICES).count() as u64, "device {device}");
        }

        let config = json!({
            "durable_name": "site", "filter_subject": site, "deliver_policy": "by_start_sequence", "opt_start_seq": middle,
        });
        let pending = self.live(SITE, SITES).filter(|sequence| *sequence >= middle).count();
        assert_eq!(js.consumer("R", config).await["num_pending"], pending);

        let expected = Vec::from_iter(self.live(SITE, DEVICES).map(|sequence| (sequence, payload(sequence))));
        let config = json!({"durable_name": "device", "filter_subject": subject(SITE)});
        assert_eq!(js.consumer("R", config).await["num_pending"], expected.len());
        let received = js.fetch("R", "device", expected.len()).await;
        assert_eq!(
            Vec::from_iter(received.into_iter().map(|own| (delivery(&own).stream_sequence, own.payload))),
            expected
        );
        for name in ["site", "device"] {
            js.ok(&format!("CONSUMER.DELETE.R.{name}"), Value::Null).await;
        }
    }

    async fn check_around_change(&mut self, server: &Server, step: u64) {
        let mut js = JetStream::connect(server).await;
        self.check(&mut js).await;
        self.change(&mut js, step).await;
        self.check(&mut js).await;
        assert!(!server.log().contains("damaged"), "{}", server.log());
    }
}

fn has_run(store: &Path) -> bool {
    let streams = store.join("jetstream/streams").read_dir().unwrap().flatten();
    let mut files = streams.flat_map(|stream| stream.path().read_dir().unwrap().flatten());
    files.any(|file| file.path().extension().is_some_and(|own| own == "run"))
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_large_store_gives_the_same_answers_throughout_an_upgrade() {
    let Some(previous) = Target::last_release() else { return };
    let (current, store) = (Target::myelin(), tempfile::tempdir().unwrap());
    let config = format!("jetstream {{ store_dir: {:?} }}\n{ACCOUNTS}", store.path());
    let mut server = Builder::new(&previous).config(config).start().await;
    let (mut js, mut readings) =
        (JetStream::connect(&server).await, Readings { first: 1, ..Readings::default() });
    js.stream(json!({"name": "R", "subjects": ["r.>"]})).await;
    let rounds = std::env::var("MYELIN_UPGRADE_ROUNDS").map_or(10, |text| text.parse().unwrap());
    readings.publish(&mut js, rounds).await;
    readings.check_around_change(&server, 0).await;

    for (step, target) in (1..).zip([&current, &previous, &current]) {
        assert!(server.stop().await.success());
        server.restart_as(target).await;
        readings.check_around_change(&server, step).await;
    }

    let mut system = Wire::login(server.client_addr(), Some(("sys", "sys"))).await.unwrap();
    let answer = system.request("$JS.API.META.UPGRADE.FINALIZE", "", "").await.unwrap();
    assert!(answer["error"].is_null(), "{answer}");
    recovers("the stream has a subject index", async || {
        has_run(store.path()).then_some(()).ok_or_else(String::new)
    })
    .await;
    readings.check_around_change(&server, 4).await;
    server.kill().await;
    server.restart().await;
    readings.check_around_change(&server, 5).await;
    assert!(server.stop().await.success());
    server.restart().await;
    readings.check_around_change(&server, 6).await;
}
