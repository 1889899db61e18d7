//! More data than a slow link carries in several timeouts. Nothing has failed, so no leader changes, and the link's
//! bytes end up in the streams.

use serde_json::json;

use super::probes::{Probes, Target, placed_on};
use crate::cluster::{Image, LinkSpeed};
use crate::message::ACCOUNT;
use crate::plant::Plant;
use crate::random::Random;
use crate::rule::{Checked, ensure, violation};
use crate::testbed::{KIB, MIB, Testbed};
use crate::time::{MILLISECOND, SECOND};

/// The share of a link's time in which it must carry the load.
const USEFUL_TIME_PERCENT_MIN: u64 = 80;
/// The share of the traffic that must be the load, apart from the background traffic.
const USEFUL_BYTES_PERCENT_MIN: u64 = 90;
/// The heartbeats of the three servers, which do not depend on a transfer.
const HEARTBEAT_BYTES_PER_SECOND: usize = 24 * KIB;
/// The probes of one stream, its Raft heartbeats and its digest checks.
const STREAM_BYTES_PER_SECOND: usize = 2 * KIB;
/// Time for a transfer to begin and to end.
const SETUP_TIME: u64 = 8 * SECOND;
/// The bytes of all streams together.
const TOTAL_BYTES: usize = 8 * MIB;

/// The messages of a drill, and the link that they cross.
#[derive(Debug)]
struct Load {
    streams: usize,
    /// For each stream.
    messages: usize,
    message_bytes: usize,
    link: LinkSpeed,
}

impl Load {
    fn new(random: &mut Random) -> Self {
        let streams = random.choose([1, 4, 8, 16]);
        let message_bytes = random.choose([16, 64, 512]) * KIB;
        let latency = random.choose([0, 5, 40]) * MILLISECOND;
        let link = LinkSpeed { latency, ..LinkSpeed::megabits(random.choose([2, 4, 8])) };
        let load = Self { streams, messages: TOTAL_BYTES / streams / message_bytes, message_bytes, link };
        tracing::info!("{load:?}");
        load
    }

    /// The time for so many copies of all messages over one link.
    fn time_limit(&self, copies: u64) -> u64 {
        SETUP_TIME
            + copies * TOTAL_BYTES as u64 * SECOND / self.link.bytes_per_second * 100
                / USEFUL_TIME_PERCENT_MIN
    }

    /// The traffic that the cluster may have in this time without a transfer.
    fn background_bytes(&self, time: u64) -> u64 {
        (HEARTBEAT_BYTES_PER_SECOND + self.streams * STREAM_BYTES_PER_SECOND) as u64 * time / SECOND
    }

    /// The bytes of the load that have reached the selected replicas.
    fn stored(&self, bed: &mut Testbed, is_copy: impl Fn(&Image) -> bool) -> u64 {
        let copies = bed.images(false).into_iter().filter(is_copy);
        copies.map(|image| image.messages.min(self.messages as u64) * self.message_bytes as u64).sum()
    }
}

/// The state of a cluster when a transfer begins.
struct Transfer<'a> {
    load: &'a Load,
    began: u64,
    carried: u64,
    elections: u64,
}

impl<'a> Transfer<'a> {
    fn begin(bed: &Testbed, load: &'a Load) -> Self {
        bed.world().set_links(load.link);
        Self { load, began: bed.now(), carried: carried(bed), elections: bed.elections() }
    }

    /// `useful` of the `needed` bytes have arrived.
    fn check(&self, bed: &Testbed, useful: u64, needed: u64) -> Checked {
        let (elections, carried) = (bed.elections() - self.elections, carried(bed) - self.carried);
        let time = bed.now() - self.began;
        let background = self.load.background_bytes(time);
        let summary = format!(
            "{} of {} KiB arrived in {} s, for {} KiB of traffic, of which {} KiB may be background",
            useful >> 10,
            needed >> 10,
            time / SECOND,
            carried >> 10,
            background >> 10
        );
        tracing::info!("{summary}");
        ensure!(elections == 0, NeedlessElection, "{elections} elections; {summary}");
        let transferred = carried.saturating_sub(background);
        ensure!(100 * useful >= USEFUL_BYTES_PERCENT_MIN * transferred, WastedTransfer, "{summary}");
        ensure!(useful >= needed, NoProgress, "{summary}");
        Ok(())
    }
}

/// The bytes on all links so far.
fn carried(bed: &Testbed) -> u64 {
    let (world, servers) = (bed.world(), 0..bed.cluster.servers.len());
    servers.clone().map(|from| servers.clone().map(|to| world.carried(from, to)).sum::<u64>()).sum()
}

/// Three servers. Frequent checkpoints make a follower need a snapshot instead of the log.
fn cluster(random: &mut Random) -> Testbed {
    let checkpoint_bytes = random.choose([64 * KIB, 64 * KIB, 32 * MIB]) as u64;
    Testbed::with(3, random.next_u64(), move |config, _| config.checkpoint_bytes = checkpoint_bytes)
}

/// Probes the targets while the selected replicas receive so many copies of the load.
fn await_copies(
    bed: &mut Testbed,
    load: &Load,
    targets: &[Target],
    copies: u64,
    is_copy: impl Fn(&Image) -> bool,
) -> Checked<Probes> {
    let (transfer, needed) = (Transfer::begin(bed, load), copies * TOTAL_BYTES as u64);
    let probes = Probes::until(bed, targets, load.time_limit(1), |bed| load.stored(bed, &is_copy) >= needed);
    let stored = load.stored(bed, &is_copy);
    transfer.check(bed, stored, needed).map(|()| probes)
}

/// All messages are published at once.
pub(super) fn burst(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (load, mut bed) = (Load::new(random), cluster(random).planted(plant));
    let leaders = random.choose([1, 3]);
    let targets = Vec::from_iter(
        (0..load.streams).map(|number| bed.create_led(&format!("S{number}"), 3, json!({}), number % leaders)),
    );
    let mut tickets = Vec::new();
    for Target { stream, via } in targets.iter().cycle().take(load.streams * load.messages) {
        tickets.push(bed.publish(*via, stream, load.message_bytes));
    }
    await_copies(&mut bed, &load, &targets, 2, |image| !image.is_leading)?;
    let missing = tickets.iter().filter(|ticket| bed.acked(**ticket).is_none()).count();
    ensure!(missing == 0, NoProgress, "{missing} of {} publishes are not acknowledged", tickets.len());
    Ok(())
}

/// A server returns, empty or after missing all messages. The other two go on acknowledging meanwhile.
pub(super) fn catch_up(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (load, mut bed) = (Load::new(random), cluster(random).planted(plant));
    let targets = Vec::from_iter(
        (0..load.streams).map(|number| bed.create_led(&format!("S{number}"), 3, json!({}), 0)),
    );
    if random.one_in(2) {
        bed.wipe(2);
    } else {
        bed.kill(2);
    }
    targets.iter().try_for_each(|target| bed.fill(target, load.messages, load.message_bytes))?;
    // The meta group may have lost its leader.
    Probes::during(&mut bed, &targets, 3 * SECOND);
    bed.world().set_links(load.link);
    bed.start(2);
    let probes = await_copies(&mut bed, &load, &targets, 1, |image| image.server == 2)?;
    probes.late(&mut bed, SECOND).map_or(Ok(()), |late| Err(violation!(NoProgress, "{late}")))
}

/// Streams of one server grow to three replicas.
pub(super) fn scale_up(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (load, mut bed) = (Load::new(random), cluster(random).planted(plant));
    let targets = Vec::from_iter((0..load.streams).map(|number| Target::new(&format!("S{number}"), 0)));
    let mut configs = Vec::new();
    for target in &targets {
        configs.push(bed.create_stream(&target.stream, 1, placed_on(0)));
        bed.fill(target, load.messages, load.message_bytes)?;
    }
    bed.world().set_links(load.link);
    for (target, mut config) in targets.iter().zip(configs) {
        (config["num_replicas"], config["placement"]) = (json!(3), json!(null));
        bed.send_api(0, ACCOUNT, &format!("STREAM.UPDATE.{}", target.stream), config);
    }
    await_copies(&mut bed, &load, &targets, 2, |image| image.server != 0).map(drop)
}

/// One server mirrors or sources the streams of another.
pub(super) fn mirrors(random: &mut Random, plant: Option<Plant>) -> Checked {
    let (load, mut bed) = (Load::new(random), cluster(random).planted(plant));
    for number in 0..load.streams {
        let origin = Target::new(&format!("S{number}"), 0);
        bed.create_stream(&origin.stream, 1, placed_on(0));
        bed.fill(&origin, load.messages, load.message_bytes)?;
    }
    bed.world().set_links(load.link);
    for number in 0..load.streams {
        let (mut config, origin) = (placed_on(1), json!({"name": format!("S{number}")}));
        config["name"] = json!(format!("M{number}"));
        if random.one_in(2) {
            config["mirror"] = origin;
        } else {
            config["sources"] = json!([origin]);
        }
        bed.send_api(1, ACCOUNT, &format!("STREAM.CREATE.M{number}"), config);
    }
    await_copies(&mut bed, &load, &[], 1, |image| image.server == 1).map(drop)
}
