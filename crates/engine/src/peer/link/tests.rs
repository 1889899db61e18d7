//! Senders on a modelled path whose bottleneck is one FIFO queue.

use std::collections::{BTreeSet, VecDeque};

use multiraft::GroupId;
use store::Timestamp;

use super::*;
use crate::base::host::{Lane, Now};
use crate::peer::frame::{Flow, LinkFrame};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
const SOCKET_BYTES: usize = 64 * KIB;
const STEP: Duration = Duration::from_millis(1);

enum Packet {
    Whole(Bytes),
    Link(LinkFrame, Vec<u8>),
}

#[derive(Default)]
struct Path {
    now: Duration,
    bytes_per_second: usize,
    /// The round trip without the queue.
    latency: Duration,
    /// When the bottleneck has sent everything.
    free_at: Duration,
    /// The sender of the next packets.
    sender: usize,
    packets: VecDeque<(Duration, usize, Packet)>,
    is_refusing: bool,
    /// The queue is in the sender's own connection, and not further along the path.
    is_queue_local: bool,
}

impl Path {
    fn queue_time(&self) -> Duration {
        self.free_at.saturating_sub(self.now)
    }

    fn carry(&mut self, bytes: usize, packet: Packet) -> bool {
        if !self.is_refusing {
            let sending = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            self.free_at = self.free_at.max(self.now) + sending;
            self.packets.push_back((self.free_at + self.latency, self.sender, packet));
        }
        !self.is_refusing
    }
}

impl Wire for Path {
    fn now(&self) -> Duration {
        self.now
    }

    fn send(&mut self, _: Lane<'_>, parts: &[&[u8]]) -> bool {
        let frame = parts.concat();
        self.carry(frame.len(), Packet::Whole(frame.into()))
    }

    fn send_link_frame(&mut self, _: Lane<'_>, frame: LinkFrame, data: [&[u8]; 2]) -> bool {
        let data = data.concat();
        self.carry(data.len() + 100, Packet::Link(frame, data))
    }

    fn unsent(&mut self) -> usize {
        let queued = self.queue_time().as_secs_f64() * self.bytes_per_second as f64;
        if self.is_queue_local { (queued as usize).saturating_sub(SOCKET_BYTES) } else { 0 }
    }
}

/// Each link is both ends of one sender's connection.
struct Model {
    path: Path,
    links: Vec<Link>,
    /// The size of each frame that has arrived, by sender.
    arrived: Vec<Vec<usize>>,
}

impl Model {
    fn new(senders: usize, megabits: usize, latency_millis: u64) -> Self {
        let (bytes_per_second, latency) = (megabits * 125_000, Duration::from_millis(latency_millis));
        Self {
            path: Path { bytes_per_second, latency, ..Path::default() },
            links: (0..senders).map(|_| Link::new(NodeId(1), "peer".into(), Duration::ZERO)).collect(),
            arrived: vec![Vec::new(); senders],
        }
    }

    fn with<T>(&mut self, number: usize, work: impl FnOnce(&mut Sender, &mut Path) -> T) -> T {
        self.path.sender = number;
        self.links[number].with_sender(|sender| work(sender, &mut self.path))
    }

    fn send(&mut self, number: usize, flow: Flow, bytes: usize) {
        self.with(number, |sender, path| {
            assert!(sender.push(flow, [Bytes::from_static(b"head"), vec![7; bytes - 4].into()]));
            sender.flush(path);
        });
    }

    fn step(&mut self) {
        self.path.now += STEP;
        let now = Now { monotonic: self.path.now, wall: Timestamp(self.path.now.as_nanos() as i64) };
        while let Some((_, number, packet)) = self.path.packets.pop_front_if(|(at, ..)| *at <= now.monotonic)
        {
            let frame = match packet {
                Packet::Whole(frame) => Some(frame),
                Packet::Link(LinkFrame::Fragment(place), data) => {
                    self.links[number].receive_fragment(place, &data)
                }
                Packet::Link(
                    LinkFrame::Mark(mark) | LinkFrame::Status(mark, _) | LinkFrame::MarkAck(mark),
                    _,
                ) => {
                    self.with(number, |sender, path| {
                        sender.acknowledge(mark, now);
                        sender.flush(path);
                    });
                    None
                }
            };
            assert!(frame.as_ref().is_none_or(|frame| frame.starts_with(b"head") && frame.ends_with(&[7])));
            self.arrived[number].extend(frame.map(|frame| frame.len()));
        }
        if self.path.is_queue_local && self.path.unsent() == 0 {
            self.with(0, |sender, path| sender.flush(path));
        }
        if now.monotonic.as_millis().is_multiple_of(500) {
            (0..self.links.len())
                .for_each(|number| self.with(number, |own, path| own.send_status(path, false)));
        }
    }

    /// Keeps every sender busy. Returns each one's share of the capacity in percent, and the longest queue.
    fn saturate(&mut self, seconds: usize) -> (Vec<usize>, Duration) {
        self.arrived.iter_mut().for_each(Vec::clear);
        let (mut longest, frame_bytes) = (Duration::ZERO, self.path.bytes_per_second / 20);
        for _ in 0..seconds * 1000 {
            for number in 0..self.links.len() {
                while !self.with(number, |sender, _| sender.is_contended()) {
                    self.send(number, Flow::Log(GroupId(1)), frame_bytes);
                }
            }
            self.step();
            longest = longest.max(self.path.queue_time());
        }
        let share =
            |sizes: &Vec<usize>| 100 * sizes.iter().sum::<usize>() / (self.path.bytes_per_second * seconds);
        (self.arrived.iter().map(share).collect(), longest)
    }

    /// Runs until the first sender has delivered this many frames. Returns the time that took.
    fn deliver(&mut self, frames: usize) -> Duration {
        let start = self.path.now;
        while self.arrived[0].len() < frames {
            assert!(self.path.now < start + Duration::from_secs(100), "{:?}", self.arrived);
            self.step();
        }
        self.path.now - start
    }
}

#[test]
fn a_saturated_path_stays_full_and_its_queue_short() {
    let paths = [(2, 10, 500), (20, 1, 200), (200, 1, 200), (100, 150, 500), (20, 600, 1400)];
    for (megabits, latency, queue_max) in paths {
        let mut model = Model::new(1, megabits, latency);
        model.saturate(8);
        let (shares, queue) = model.saturate(20);
        assert!(shares[0] >= 80, "{megabits} Mbit/s, {latency} ms: {shares:?}");
        assert!(queue < Duration::from_millis(queue_max), "{megabits} Mbit/s, {latency} ms: {queue:?}");
    }
}

#[test]
fn senders_that_share_a_queue_get_similar_parts_and_do_not_let_it_grow() {
    let mut model = Model::new(4, 20, 2);
    model.saturate(60);
    let (shares, queue) = model.saturate(60);
    assert!(shares.iter().all(|share| (15..35).contains(share)), "{shares:?}");
    assert!(queue < Duration::from_millis(500), "{queue:?}");
}

#[test]
fn the_links_between_two_clusters_start_without_flooding_their_path() {
    let queue = Model::new(9, 2, 40).saturate(5).1;
    assert!(queue < Duration::from_millis(1500), "{queue:?}");
}

#[test]
fn the_window_follows_a_change_of_rate_and_of_latency() {
    let mut model = Model::new(1, 200, 1);
    model.saturate(1);
    model.path.bytes_per_second /= 10;
    model.saturate(3);
    assert!(model.saturate(3).1 < Duration::from_millis(200));
    model.path.latency = Duration::from_millis(300);
    model.saturate(10);
    let shares = model.saturate(10).0;
    assert!(shares[0] >= 80, "{shares:?}");
}

#[test]
fn a_fast_path_takes_frames_at_once() {
    let mut model = Model::new(1, 10_000, 0);
    for frames in 1..=3 {
        model.send(0, Flow::Log(GroupId(1)), 4 * MIB);
        model.deliver(frames);
    }
    (0..20_000).for_each(|_| model.step());
    let frame = vec![7; 100 * KIB];
    assert!((0..10).all(|_| model.with(0, |sender, path| sender.send_at_once(path, &[b"head", &frame]))));
    model.send(0, Flow::Log(GroupId(1)), 3 * MIB);
    assert!(!model.with(0, |sender, _| sender.is_contended()));
}

#[test]
fn flows_share_the_link_and_a_short_frame_passes_long_ones() {
    let mut model = Model::new(1, 20, 2);
    model.send(0, Flow::Log(GroupId(0)), 8 * MIB);
    (1..=40).for_each(|group| model.send(0, Flow::Transfer(GroupId(group)), 128 * KIB));
    (0..500).for_each(|_| model.step());
    let before = model.arrived[0].len();
    model.send(0, Flow::Log(GroupId(41)), KIB);
    assert!(model.deliver(before + 1) < Duration::from_millis(200));
    assert_eq!(model.arrived[0][before], KIB);
    assert!(model.deliver(41) < Duration::from_secs(2));
    model.deliver(42);
    assert_eq!(model.arrived[0][41], 8 * MIB);
}

#[test]
fn queued_bytes_are_bounded_and_every_waiting_flow_gets_its_turn() {
    let mut model = Model::new(1, 100, 1);
    let (mut asking, mut served) = (Vec::from_iter((0..100).map(GroupId).map(Flow::Log)), Vec::new());
    while served.len() < 200 {
        for flow in std::mem::take(&mut asking) {
            while model.with(0, |sender, _| sender.ask(flow, MIB)) {
                model.send(0, flow, MIB);
                served.push(flow);
            }
        }
        // One pool of frames is queued, and the last fragments of another are in flight.
        assert!(served.len() - model.arrived[0].len() <= 34);
        model.step();
        asking = model.with(0, |sender, _| sender.take_invited());
    }
    assert_eq!(BTreeSet::from_iter(&served[..100]).len(), 100);
}

#[test]
fn room_that_is_not_used_goes_to_the_next_flow_and_large_frames_do_not_hold_up_smaller_ones() {
    Model::new(1, 20, 1).with(0, |sender, path| {
        assert_eq!([1, 2].map(|group| sender.ask(Flow::Log(GroupId(group)), 16 * MIB)), [true, false]);
        assert!(sender.ask(Flow::Log(GroupId(3)), MIB));
        (0..3).for_each(|_| sender.send_status(path, false));
        assert_eq!(sender.take_invited(), [Flow::Log(GroupId(2))]);
    });
}

#[test]
fn a_transfer_counts_as_moving_until_it_has_arrived() {
    let mut model = Model::new(1, 20, 100);
    model.send(0, Flow::Transfer(GroupId(5)), MIB);
    while model.arrived[0].is_empty() {
        assert!(
            model.with(0, |sender, _| sender.is_transferring(GroupId(5))
                && !sender.is_transferring(GroupId(6)))
        );
        model.step();
    }
    model.step();
    assert!(!model.with(0, |sender, _| sender.is_transferring(GroupId(5))));
}

#[test]
fn the_link_recovers_from_a_lost_window_and_from_a_refusal() {
    let mut model = Model::new(1, 20, 2);
    model.send(0, Flow::Log(GroupId(1)), MIB);
    model.path.packets.clear();
    model.send(0, Flow::Log(GroupId(1)), 300 * KIB);
    model.deliver(1);
    model.path.is_refusing = true;
    model.send(0, Flow::Log(GroupId(1)), KIB);
    model.path.is_refusing = false;
    assert!(model.with(0, |sender, _| sender.needs_retry()));
    model.with(0, |sender, path| sender.flush(path));
    model.deliver(2);
    assert_eq!(model.arrived[0], [300 * KIB, KIB]);
}

#[test]
fn fragments_join_only_in_order_and_within_their_frame() {
    let link = Link::new(NodeId(1), "peer".into(), Duration::ZERO);
    let add = |frame, offset, data: &str| {
        link.receive_fragment(
            Fragment { flow: Flow::Log(GroupId(1)), frame, offset, total: 4 },
            data.as_bytes(),
        )
    };
    assert_eq!([add(1, 0, "ab"), add(2, 2, "xx"), add(1, 0, "ab"), add(1, 2, "cde")], [const { None }; 4]);
    assert_eq!(add(1, 2, "cd").unwrap(), "abcd");
    assert_eq!(add(3, 0, "ab"), None);
    (0..2).for_each(|_| link.receive_status(LinkStatus::default()));
    assert_eq!(add(3, 2, "cd"), None);
}

#[test]
fn an_unanswered_mark_is_a_delay_only_while_the_peer_is_heard() {
    let mut model = Model::new(1, 20, 60_000);
    (0..3000).for_each(|_| model.step());
    assert_eq!(model.links[0].delay(), Duration::ZERO);
    model.links[0].heard(model.path.now);
    assert_eq!(model.links[0].delay(), Duration::from_millis(2500));
}

#[test]
fn a_path_that_slows_down_is_not_flooded_with_the_old_window() {
    let mut model = Model::new(1, 800, 10);
    model.path.is_queue_local = true;
    model.saturate(2);
    (0..1000).for_each(|_| model.step());
    (model.path.bytes_per_second, model.arrived[0]) = (512 * KIB, Vec::new());
    model.send(0, Flow::Log(GroupId(1)), 6 * MIB);
    model.send(0, Flow::Log(GroupId(2)), 100);
    assert!(model.deliver(1) < Duration::from_secs(1));
    assert!(model.deliver(2) < Duration::from_secs(14));
}

#[test]
fn a_connection_that_is_often_full_still_fills_its_path() {
    for (megabits, latency) in [(20, 1), (400, 1), (400, 10), (200, 150)] {
        let mut model = Model::new(1, megabits, latency);
        model.path.is_queue_local = true;
        model.saturate(6);
        let (shares, _) = model.saturate(3);
        assert!(shares[0] >= 80, "{megabits} Mbit/s, {latency} ms: {shares:?}");
    }
}
