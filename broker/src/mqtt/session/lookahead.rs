//! Finds the packets in the read buffer that can share round trips to JetStream with the first one.
//!
//! Each function starts at the first packet. An invalid packet ends the search, and is reported in its turn.

use hashbrown::HashSet;
use protocol::Step;
use protocol::mqtt::{Ack, Filter, Limits, Packet, parse};

/// The whole packets at the start of `input`, with their sizes.
fn packets(mut input: &[u8], limits: Limits) -> impl Iterator<Item = (Packet<'_>, usize)> {
    std::iter::from_fn(move || {
        let Ok(Step::Op { op, consumed }) = parse(input, limits) else { return None };
        input = &input[consumed..];
        Some((op, consumed))
    })
}

/// Consecutive SUBSCRIBE or UNSUBSCRIBE packets.
#[derive(Debug)]
pub(super) struct Run<F> {
    /// The identifier and the filters of each packet.
    pub(super) packets: Vec<(u16, Vec<F>)>,
    pub(super) bytes: usize,
}

/// The SUBSCRIBE packets before the first that repeats a filter, which is due its retained messages again.
pub(super) fn subscribes(input: &[u8], limits: Limits, mut trace: impl FnMut(&Packet<'_>)) -> Run<Filter> {
    let (mut run, mut seen) = (Run { packets: Vec::new(), bytes: 0 }, HashSet::new());
    for (packet, size) in packets(input, limits) {
        let Packet::Subscribe(id, filters) = &packet else { break };
        if filters.iter().any(|filter| seen.contains(&filter.name)) {
            break;
        }
        trace(&packet);
        seen.extend(filters.iter().map(|filter| filter.name.clone()));
        run.packets.push((*id, filters.clone()));
        run.bytes += size;
    }
    run
}

pub(super) fn unsubscribes(input: &[u8], limits: Limits, mut trace: impl FnMut(&Packet<'_>)) -> Run<String> {
    let mut run = Run { packets: Vec::new(), bytes: 0 };
    for (packet, size) in packets(input, limits) {
        let Packet::Unsubscribe(id, filters) = &packet else { break };
        trace(&packet);
        run.packets.push((*id, filters.clone()));
        run.bytes += size;
    }
    run
}

/// The identifiers of the PUBREL packets, up to the first whose stored message an earlier packet may change.
pub(super) fn releases(input: &[u8], limits: Limits) -> impl Iterator<Item = u16> {
    let mut seen = HashSet::new();
    let release = move |(packet, _)| match packet {
        Packet::Ack(Ack::Release, id) => seen.insert(id).then_some(Some(id)),
        Packet::Publish(publish) => {
            seen.insert(publish.id);
            Some(None)
        }
        Packet::Ack(..) | Packet::Rejection(_) | Packet::Ping => Some(None),
        _ => None,
    };
    packets(input, limits).map_while(release).flatten()
}
