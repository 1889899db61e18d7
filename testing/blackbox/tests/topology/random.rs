//! Seeded random topologies under restarts and cut links.
//!
//! Once the links are back, every server publishes to every subject. Each plain subscriber must get each matching
//! message once, and each queue group too. Subjects without subscribers must have no interest anywhere, and a
//! request with a brand-new inbox must get its response. `MYELIN_TOPOLOGY_SEEDS=first..end` selects the seeds of
//! the long test.
//!
//! nats-server takes random roles. It is never both hub and spoke in a leaf cluster, because it then
//! duplicates messages; see `docs/differences.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use routing::random::Random;
use testkit::{Client, Message, Network, Site, Target, eventually_ok};

use super::{HUB, accounts, login};
use crate::{reference, target};

const SUBJECTS: [&str; 6] = ["t.a.1", "t.a.2", "t.b.1", "t.b.2", "t.c.1", "t.d.1"];
const PATTERNS: [&str; 8] = ["t.a.1", "t.a.2", "t.b.1", "t.b.2", "t.c.1", "t.a.*", "t.*.2", "t.b.>"];
const QUEUES: [&str; 4] = ["", "", "red", "blue"];
/// Messages from each server to each subject, so that queue groups try several members.
const COPIES: usize = 3;

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u32) as usize].clone()
}

/// One server with its client.
struct Node {
    site: String,
    index: usize,
    client: Client,
    /// Pattern and queue group, by SID.
    subscriptions: BTreeMap<u32, (&'static str, &'static str)>,
}

struct Run {
    random: Random,
    network: Network,
    nodes: Vec<Node>,
    /// A source of unique SIDs and subjects.
    counter: u32,
    /// The seed, the topology and the faults so far.
    story: String,
}

/// Up to three clusters joined by gateways, and a tree of leaf clusters below them.
fn sites(random: &mut Random, story: &mut String) -> (Vec<Site>, Vec<(String, usize)>) {
    let targets: Vec<Target> = [target(), target()].into_iter().chain(reference()).collect();
    let (cores, leafs) = (1 + random.below(3), 1 + random.below(3));
    let (mut sites, mut sizes) = (Vec::new(), Vec::<(String, usize)>::new());
    let mut hubs = Vec::new();
    for number in 0..cores + leafs {
        let name = format!("s{number}");
        let members: Vec<_> = (0..pick(random, &[1, 2, 2, 3])).map(|_| pick(random, &targets)).collect();
        let kinds: Vec<_> =
            members.iter().map(|one| if one.is_myelin() { "myelin" } else { "nats" }).collect();
        let mut site = Site::new(&name, &members).top(&accounts("", "")).hub(HUB);
        story.push_str(&format!("\n{name} [{}]", kinds.join(" ")));
        if number >= cores {
            let hub: String = pick(random, &hubs);
            site = site.leaf_of(&hub, "a:a@", "account: A");
            story.push_str(&format!(" is a leaf of {hub}"));
        } else if cores > 1 {
            site = site.gateway("");
            story.push_str(" has gateways");
        }
        // In a leaf cluster that is also a hub, nats-server may send a routed queue message up to its own hub, whose
        // plain subscribers then get a second copy.
        if number < cores || members.len() == 1 || members.iter().all(Target::is_myelin) {
            hubs.push(name.clone());
        }
        sites.push(site);
        sizes.push((name, members.len()));
    }
    (sites, sizes)
}

impl Run {
    async fn start(seed: u64) -> Self {
        let (mut random, mut story) = (Random::new(seed), format!("seed {seed}"));
        let (sites, sizes) = sites(&mut random, &mut story);
        let network = Network::start_unlinked(sites).await;
        let mut nodes = Vec::new();
        for (site, size) in sizes {
            for (index, server) in network[site.as_str()][..size].iter().enumerate() {
                let client = login(server, "a").await;
                nodes.push(Node { site: site.clone(), index, client, subscriptions: BTreeMap::new() });
            }
        }
        Self { random, network, nodes, counter: 0, story }
    }

    fn unique(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    /// Removes about half of the subscriptions and adds a few.
    async fn change_subscriptions(&mut self) {
        for node in &mut self.nodes {
            let gone: Vec<_> = node.subscriptions.extract_if(.., |_, _| self.random.below(2) == 0).collect();
            for (sid, _) in gone {
                node.client.op(&format!("UNSUB {sid}")).await;
            }
        }
        for _ in 0..2 + self.random.below(8) {
            let (sid, at) = (self.unique(), self.random.below(self.nodes.len() as u32) as usize);
            let (pattern, queue) = (pick(&mut self.random, &PATTERNS), pick(&mut self.random, &QUEUES));
            self.nodes[at].client.op(&format!("SUB {pattern} {queue} {sid}")).await;
            self.nodes[at].subscriptions.insert(sid, (pattern, queue));
        }
    }

    /// Restarts a server or cuts its links, and changes subscriptions meanwhile.
    async fn inject_fault(&mut self) {
        let at = self.random.below(self.nodes.len() as u32) as usize;
        let (site, index) = (self.nodes[at].site.clone(), self.nodes[at].index);
        let fault = pick(&mut self.random, &["restart", "cut links to", "refuse links to", "cut routes to"]);
        self.story.push_str(&format!("\n{fault} {site}-{index}"));
        match fault {
            "restart" => {
                let server = &mut self.network[site.as_str()][index];
                server.kill().await;
                server.restart().await;
                self.nodes[at].client = login(server, "a").await;
                self.nodes[at].subscriptions.clear();
            }
            "cut routes to" => self.network.proxies(&site)[index].route.cut(),
            _ => self.network.cut(&site, fault == "refuse links to"),
        }
        self.change_subscriptions().await;
        self.network.heal();
        self.reconnect_leafnodes_of_nats_gateways().await;
    }

    /// When a gateway closes, nats-server never withdraws its interest from leafnodes. Only a new connection gets
    /// rid of it.
    async fn reconnect_leafnodes_of_nats_gateways(&mut self) {
        self.barrier().await;
        for Node { site, index, .. } in &self.nodes {
            let has_gateways = self.network.config(site, *index).contains("gateway {");
            if has_gateways && !self.network[site.as_str()][*index].target().is_myelin() {
                self.network.proxies(site)[*index].leafnode.cut();
            }
        }
    }

    /// Subscribes every client to a new subject, and waits until each has heard each other one there. Interest
    /// travels in order, so earlier subscriptions are then known too.
    async fn barrier(&mut self) -> String {
        let subject = format!("barrier.{}", self.unique());
        for node in &mut self.nodes {
            node.client.op("UNSUB barrier").await;
            node.client.op(&format!("SUB {subject} barrier")).await;
        }
        let count = self.nodes.len();
        let mut missing: BTreeSet<_> =
            (0..count).flat_map(|from| (0..count).map(move |to| (from, to))).collect();
        eventually_ok(&format!("all servers reach each other; {}", self.story), async || {
            for from in missing.iter().map(|(from, _)| *from).collect::<BTreeSet<_>>() {
                self.nodes[from].client.publish(&subject, &from.to_string()).await;
            }
            for (to, node) in self.nodes.iter_mut().enumerate() {
                // Waiting for a frame keeps the rate of probes low while a link is down.
                let is_waiting = missing.first().is_some_and(|(_, first)| *first == to);
                let first =
                    if is_waiting { node.client.next_within(Duration::from_millis(50)).await } else { None };
                for message in first.into_iter().chain(node.client.drain().await).map(|frame| frame.message())
                {
                    assert_eq!(message.sid, "barrier", "a late copy: {message:?}; {}", self.story);
                    // A late probe of the previous barrier has the same SID.
                    if message.subject == subject {
                        missing.remove(&(message.payload.parse().unwrap(), to));
                    }
                }
            }
            if missing.is_empty() { Ok(()) } else { Err(format!("(from, to) {missing:?}")) }
        })
        .await;
        subject
    }

    /// Every server has one path to each other one, so a marker from each arrives after its messages.
    async fn collect(&mut self, barrier: &str) -> Vec<(usize, Message)> {
        for node in &mut self.nodes {
            node.client.publish(barrier, "end").await;
        }
        let (count, mut received) = (self.nodes.len(), Vec::new());
        for (at, node) in self.nodes.iter_mut().enumerate() {
            let mut markers = 0;
            while markers < count {
                let Some(frame) = node.client.next_within(testkit::PATIENCE).await else {
                    panic!("server {at} got {markers} of {count} markers; {}", self.story)
                };
                match frame.message() {
                    message if message.sid == "barrier" => markers += usize::from(message.payload == "end"),
                    message => received.push((at, message)),
                }
            }
        }
        received
    }

    async fn check_deliveries(&mut self, barrier: &str) {
        let all: BTreeMap<_, _> = self.nodes.iter().flat_map(|node| node.subscriptions.clone()).collect();
        let receiver =
            |sid: u32| if all[&sid].1.is_empty() { sid.to_string() } else { all[&sid].1.to_owned() };
        let mut expected = BTreeMap::new();
        for (from, node) in self.nodes.iter_mut().enumerate() {
            for (subject, copy) in
                SUBJECTS.iter().flat_map(|subject| (0..COPIES).map(move |copy| (subject, copy)))
            {
                let payload = format!("{subject} from {from} copy {copy}");
                node.client.publish(subject, &payload).await;
                let matching = all
                    .iter()
                    .filter(|(_, (pattern, _))| subject::matches(subject.as_bytes(), pattern.as_bytes()));
                expected.extend(matching.map(|(sid, _)| ((payload.clone(), receiver(*sid)), -1)));
            }
        }
        for (_, message) in self.collect(barrier).await {
            *expected.entry((message.payload, receiver(message.sid.parse().unwrap()))).or_default() += 1;
        }
        expected.retain(|_, surplus| *surplus != 0);
        let placed: Vec<_> =
            self.nodes.iter().map(|node| (&node.site, node.index, &node.subscriptions)).collect();
        assert!(
            expected.is_empty(),
            "surplus copies {expected:?} with subscriptions {placed:?}; {}",
            self.story
        );
    }

    /// A server answers "no responders" only if no link has announced interest.
    async fn check_no_stale_interest(&mut self) {
        let patterns: Vec<_> =
            self.nodes.iter().flat_map(|node| node.subscriptions.values().map(|one| one.0)).collect();
        let is_wanted =
            |subject: &str| patterns.iter().any(|one| subject::matches(subject.as_bytes(), one.as_bytes()));
        for node in &self.nodes {
            let mut client = login(&self.network[node.site.as_str()][node.index], "a").await;
            client.subscribe("nobody", "1").await;
            for subject in SUBJECTS.iter().filter(|subject| !is_wanted(subject)) {
                eventually_ok(&self.story, async || {
                    client.request(subject, "nobody", "").await;
                    let is_refused = !client.drain().await.is_empty();
                    is_refused
                        .then_some(())
                        .ok_or_else(|| format!("{}-{} has interest in {subject}", node.site, node.index))
                })
                .await;
            }
        }
    }

    /// Each server sends a request to all, in the same write that subscribes to its inbox.
    async fn check_responses(&mut self, barrier: &str) {
        let round = self.unique();
        for (from, node) in self.nodes.iter_mut().enumerate() {
            let inbox = format!("inbox.{round}.{from}");
            node.client.send(format!("SUB {inbox} inbox\r\nPUB {barrier} {inbox} 3\r\nask\r\n")).await;
        }
        let count = self.nodes.len();
        let (mut asked, mut answers) = (vec![0; count], vec![Vec::new(); count]);
        eventually_ok(&self.story, async || {
            for (at, node) in self.nodes.iter_mut().enumerate() {
                for message in node.client.drain().await.iter().map(testkit::Frame::message) {
                    if let Some(reply) = &message.reply {
                        asked[at] += 1;
                        node.client.publish(reply, &at.to_string()).await;
                    } else if message.sid == "inbox" {
                        answers[at].push(message.payload.parse::<usize>().unwrap());
                        answers[at].sort_unstable();
                    }
                }
            }
            let is_whole = answers.iter().all(|from| from.iter().copied().eq(0..count));
            is_whole.then_some(()).ok_or_else(|| format!("requests {asked:?}, responses {answers:?}"))
        })
        .await;
        let late = self.collect(barrier).await;
        assert!(late.is_empty(), "second copies {late:?}; {}", self.story);
        for node in &mut self.nodes {
            node.client.op("UNSUB inbox").await;
        }
    }

    async fn check(&mut self) {
        // A new link announces its interest in any order, so the first barrier only proves that all links are up.
        self.barrier().await;
        let barrier = self.barrier().await;
        self.check_deliveries(&barrier).await;
        self.check_responses(&barrier).await;
        self.check_no_stale_interest().await;
    }
}

async fn run(seed: u64, faults: usize) {
    let mut run = Run::start(seed).await;
    run.change_subscriptions().await;
    run.check().await;
    for _ in 0..faults {
        run.inject_fault().await;
        run.check().await;
    }
}

#[tokio::test]
async fn every_subscriber_and_queue_group_gets_each_message_once() {
    for seed in 0..3 {
        run(seed, 3).await;
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_every_subscriber_and_queue_group_gets_each_message_once() {
    let seeds = std::env::var("MYELIN_TOPOLOGY_SEEDS").unwrap_or_else(|_| "3..103".to_owned());
    let (first, end) = seeds.split_once("..").expect("MYELIN_TOPOLOGY_SEEDS is first..end");
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        run(seed, 6).await;
    }
}
