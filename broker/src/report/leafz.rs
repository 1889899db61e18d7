//! `/leafz`: the leafnode connections.

use std::sync::atomic::Ordering::Relaxed;

use api::duration::short_text;
use api::monitor::{LeafInfo, Leafz, LeafzOptions, Proxy};

use super::{count, now, signed, text};
use crate::bus::Role;
use crate::bus::leafnodes::{Leaf, Opener};
use crate::report::Reporter;
use crate::transport::compression::mode_name;

/// `/leafz`.
pub fn leafz(reporter: &Reporter, options: &LeafzOptions) -> Leafz {
    let mut leaves = reporter.bus.leafnodes.all();
    leaves.retain(|leaf| options.account.is_empty() || leaf.account.name() == options.account);
    Leafz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        leafnodes: signed(leaves.len() as u64),
        leafs: leaves.iter().map(|leaf| describe(leaf, options)).collect(),
    }
}

fn describe(leaf: &Leaf, options: &LeafzOptions) -> LeafInfo {
    let (link, sent) = (&leaf.link, leaf.link.out.sent());
    let mut subjects = Vec::new();
    if options.subscriptions {
        subjects.extend(link.interest.lock().keys().map(|key| text(&key.subject)));
        subjects.sort_unstable();
    }
    let (subscriptions, compression) = (count(link.interest.lock().len()), *link.compression.lock());
    LeafInfo {
        id: link.id,
        name: link.agreement.peer_name.clone(),
        is_spoke: link.leafnode().is_some_and(|leafnode| leafnode.role() == Role::Spoke),
        is_isolated: link.leafnode().is_some_and(|leafnode| leafnode.is_isolated()),
        account: leaf.account.name().to_owned(),
        ip: link.peer.ip().to_string(),
        port: i32::from(link.peer.port()),
        rtt: short_text(link.rtt().unwrap_or_default()),
        in_msgs: signed(link.received.messages.load(Relaxed)),
        out_msgs: signed(sent.messages),
        in_bytes: signed(link.received.bytes.load(Relaxed)),
        out_bytes: signed(sent.bytes),
        subscriptions,
        subscriptions_list: subjects,
        compression: mode_name(compression).to_owned(),
        websocket: link.out.is_websocket(),
        proxy: leaf.binding().proxy.as_deref().map(|key| Proxy { key: key.to_owned() }),
        remote: match &leaf.opener {
            Opener::Remote(address) => address.to_string(),
            Opener::Peer { .. } => String::new(),
        },
    }
}
