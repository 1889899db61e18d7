//! Small publishes at a steady pace, which show whether streams work and how fast.

use serde_json::{Value, json};

use crate::cluster::server_name;
use crate::plant::{Plant, Planted};
use crate::random::Random;
use crate::rule::{Checked, ensure};
use crate::testbed::{Testbed, Ticket};
use crate::time::{MILLISECOND, SECOND};

/// Short enough that no stream goes idle, so that the servers do not rebalance its leader.
const INTERVAL: u64 = 250 * MILLISECOND;
const PROBE_BYTES: usize = 16;
/// Publishes that [`Testbed::fill`] keeps in flight.
const FILL_WINDOW: usize = 256;

/// A stream, and the server that its publisher is connected to.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) stream: String,
    pub(super) via: usize,
}

impl Target {
    pub(super) fn new(stream: &str, via: usize) -> Self {
        Self { stream: stream.to_owned(), via }
    }
}

pub(super) struct Probes(Vec<(String, Ticket)>);

impl Probes {
    /// Probes the targets until `is_done` holds or `limit` has passed.
    pub(super) fn until(
        bed: &mut Testbed,
        targets: &[Target],
        limit: u64,
        mut is_done: impl FnMut(&mut Testbed) -> bool,
    ) -> Self {
        let (deadline, mut sent) = (bed.now() + limit, Vec::new());
        while bed.now() < deadline && !is_done(bed) {
            for Target { stream, via } in targets {
                sent.push((stream.clone(), bed.publish(*via, stream, PROBE_BYTES)));
            }
            bed.run_for(INTERVAL);
        }
        Self(sent)
    }

    pub(super) fn during(bed: &mut Testbed, targets: &[Target], duration: u64) -> Self {
        Self::until(bed, targets, duration, |_| false)
    }

    /// Describes the worst probe, unless all are acknowledged within `latency_max`.
    pub(super) fn late(&self, bed: &mut Testbed, latency_max: u64) -> Option<String> {
        let _ = bed.run_until(latency_max, |bed| self.0.iter().all(|(_, own)| !bed.answers(*own).is_empty()));
        let (stream, ticket) = self.0.iter().max_by_key(|(_, own)| bed.acked(*own).unwrap_or(u64::MAX))?;
        match (bed.acked(*ticket), bed.answers(*ticket).first()) {
            (Some(latency), _) if latency <= latency_max => None,
            (Some(latency), _) => Some(format!("an ack of {stream} takes {} ms", latency / MILLISECOND)),
            (None, Some(answer)) => Some(format!("{stream} answers {}", answer.json()["error"])),
            (None, None) => Some(format!("{stream} does not answer within {} ms", latency_max / MILLISECOND)),
        }
    }
}

/// The configuration fields that place an unreplicated stream on a server.
pub(super) fn placed_on(server: usize) -> Value {
    json!({"placement": {"tags": [server_name(server)]}})
}

impl Testbed {
    /// A cluster whose delays follow from `random`.
    pub(super) fn seeded(servers: usize, random: &mut Random) -> Self {
        Self::with(servers, random.next_u64(), |_, _| {})
    }

    pub(super) fn planted(self, plant: Option<Plant>) -> Self {
        self.world().planted = Planted::new(plant);
        self
    }

    /// Creates a stream that `leader` leads.
    pub(super) fn create_led(&mut self, name: &str, replicas: usize, fields: Value, leader: usize) -> Target {
        self.create_stream(name, replicas, fields);
        self.move_leader(name, leader);
        Target::new(name, leader)
    }

    /// Publishes `count` messages, and waits for their acks.
    pub(super) fn fill(&mut self, Target { stream, via }: &Target, count: usize, bytes: usize) -> Checked {
        for first in (0..count).step_by(FILL_WINDOW) {
            let window = first..count.min(first + FILL_WINDOW);
            let tickets = Vec::from_iter(window.map(|_| self.publish(*via, stream, bytes)));
            for ticket in tickets {
                let answer = self.wait(ticket);
                ensure!(self.acked(ticket).is_some(), Stuck, "{stream} cannot be filled: {answer}");
            }
        }
        Ok(())
    }

    /// Whether the stream acknowledges a publish within `limit`.
    pub(super) fn accepts_within(&mut self, Target { stream, via }: &Target, limit: u64) -> bool {
        self.run_until(limit, |bed| {
            let ticket = bed.publish(*via, stream, PROBE_BYTES);
            bed.run_until(SECOND, |bed| bed.acked(ticket).is_some())
        })
    }
}
