//! Chooses servers for a stream's replicas. A pure function; the meta leader logs its result.
//!
//! A server with a full disk gets a replica of a file stream only if no other online server can take it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::stream::{Placement, StreamConfig};
use multiraft::NodeId;

use super::location::Location;
use crate::catalogue::Load;

/// A server with this tag gets no new replicas.
pub(crate) const EXCLUDE_TAG: &str = "!jetstream";

/// A server that may take a replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct Candidate<'a> {
    pub(crate) node: NodeId,
    pub(crate) tags: &'a [String],
    pub(crate) location: Option<Location>,
    pub(crate) is_online: bool,
    /// The stream is stored in files, and the server's volume is full.
    pub(crate) lacks_disk: bool,
    /// Bytes of the stream's storage type that are neither reserved nor used.
    pub(crate) available: u64,
    /// It has no room for the messages that the stream has.
    pub(crate) lacks_storage: bool,
    /// It has no memory for the stream.
    pub(crate) lacks_memory: bool,
    pub(crate) load: Load,
}

/// Cluster-wide placement rules.
#[derive(Debug, Default)]
pub(crate) struct Rules<'a> {
    pub(crate) cluster_name: &'a str,
    pub(crate) unique_tag: Option<&'a str>,
    pub(crate) ha_assets_max: Option<u32>,
}

/// Why a server was passed over, in the order of nats-server's error text.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    Offline,
    ExcludeTag,
    Storage,
    Memory,
    NotUnique,
    TooManyAssets,
    MissingTag(String),
    ExcludedTag(String),
}

/// Why a stream cannot be placed.
#[derive(Debug, Default)]
pub(crate) struct Unplaced {
    /// Only the number of online servers is at fault, so servers that are still joining would help.
    pub(crate) lacks_servers: bool,
    reasons: BTreeSet<Reason>,
}

impl Unplaced {
    /// Adds the reasons of another cluster.
    pub(crate) fn merge(&mut self, other: Self) {
        self.reasons.extend(other.reasons);
    }
}

impl From<Unplaced> for ApiError {
    fn from(unplaced: Unplaced) -> Self {
        no_peers(&unplaced.reasons)
    }
}

fn tag_mismatch(wanted: &[String], tags: &[String]) -> Option<Reason> {
    let has = |wanted: &str| tags.iter().any(|tag| tag.eq_ignore_ascii_case(wanted));
    wanted.iter().find_map(|tag| match tag.strip_prefix('!') {
        Some(excluded) => has(excluded).then(|| Reason::ExcludedTag(excluded.to_owned())),
        None => (!has(tag)).then(|| Reason::MissingTag(tag.clone())),
    })
}

/// Whether a server with these tags satisfies the placement's tags.
pub(crate) fn matches_tags(placement: Option<&Placement>, tags: &[String]) -> bool {
    placement.is_none_or(|placement| has_tags(&placement.tags, tags))
}

/// Whether `tags` has all of `wanted`, and none of those that it excludes.
pub(crate) fn has_tags(wanted: &[String], tags: &[String]) -> bool {
    tag_mismatch(wanted, tags).is_none()
}

/// The first tag with this prefix.
pub(crate) fn zone<'a>(tags: &'a [String], prefix: &str) -> Option<&'a str> {
    let has_prefix =
        |tag: &&str| tag.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    tags.iter().map(String::as_str).find(has_prefix)
}

/// Extends `chosen` to the stream's replica count. Full and offline servers are a last resort, and a majority
/// of the result is online. If every server has a location, separate hosts and zones count before load.
pub(crate) fn select(
    config: &StreamConfig,
    mut chosen: Vec<NodeId>,
    mut candidates: Vec<Candidate<'_>>,
    rules: &Rules<'_>,
) -> Result<Vec<NodeId>, Unplaced> {
    let wanted = usize::try_from(config.num_replicas).unwrap_or(1).max(1);
    let placement = config.placement.as_ref();
    if placement.is_some_and(|wanted| !wanted.cluster.is_empty() && wanted.cluster != rules.cluster_name) {
        return Err(Unplaced { lacks_servers: false, reasons: BTreeSet::new() });
    }
    // Placement tags that name a zone override the rule that zones differ.
    let unique =
        rules.unique_tag.filter(|prefix| placement.is_none_or(|own| zone(&own.tags, prefix).is_none()));
    let has_locations = candidates.iter().all(|server| server.location.is_some());
    let kept: Vec<_> = candidates.extract_if(.., |server| chosen.contains(&server.node)).collect();
    let mut zones: BTreeSet<_> = kept.iter().filter_map(|server| zone(server.tags, unique?)).collect();
    let mut offline = kept.iter().filter(|server| !server.is_online).count();
    candidates.sort_by_key(|server| {
        let replicated = if wanted > 1 { server.load.replicated } else { 0 };
        // Free space counts by its magnitude, so that similar servers take turns.
        let space = Reverse(server.available.checked_ilog2());
        (replicated, space, server.load.streams)
    });
    let mut reasons = BTreeSet::new();
    let mut occupied: Vec<_> = kept.iter().filter_map(|server| server.location).collect();
    while chosen.len() < wanted {
        let best = candidates.iter().enumerate().min_by_key(|(_, server)| {
            let location = server.location.filter(|_| has_locations);
            (!server.is_online, server.lacks_disk, location.map(|own| own.crowding(occupied.iter().copied())))
        });
        let Some((best, _)) = best else { break };
        let server = candidates.remove(best);
        let is_full =
            rules.ha_assets_max.is_some_and(|max| max > 0 && server.load.replicated >= i64::from(max));
        let reason = if !server.is_online && offline >= (wanted - 1) / 2 {
            Reason::Offline
        } else if server.tags.iter().any(|tag| tag == EXCLUDE_TAG) {
            Reason::ExcludeTag
        } else if let Some(reason) = placement.and_then(|own| tag_mismatch(&own.tags, server.tags)) {
            reason
        } else if server.lacks_storage
            || u64::try_from(config.max_bytes).is_ok_and(|bytes| bytes > server.available)
        {
            Reason::Storage
        } else if server.lacks_memory {
            Reason::Memory
        } else if wanted > 1 && is_full {
            Reason::TooManyAssets
        } else if unique
            .is_some_and(|prefix| !zone(server.tags, prefix).is_some_and(|zone| zones.insert(zone)))
        {
            Reason::NotUnique
        } else {
            offline += usize::from(!server.is_online);
            chosen.push(server.node);
            occupied.extend(server.location);
            continue;
        };
        reasons.insert(reason);
    }
    if chosen.len() < wanted {
        let lacks_servers = reasons.iter().all(|reason| *reason == Reason::Offline);
        return Err(Unplaced { lacks_servers, reasons });
    }
    Ok(chosen)
}

fn no_peers(reasons: &BTreeSet<Reason>) -> ApiError {
    let mut text = String::from("no suitable peers for placement");
    let (mut missing, mut excluded) = (Vec::new(), Vec::new());
    for reason in reasons {
        match reason {
            Reason::Offline => text.push_str(", peer offline"),
            Reason::ExcludeTag => text.push_str(", exclude tag set"),
            Reason::Storage => text.push_str(", insufficient storage"),
            Reason::Memory => text.push_str(", insufficient memory"),
            Reason::NotUnique => text.push_str(", server tag not unique"),
            Reason::TooManyAssets => text.push_str(", miscellaneous issue"),
            Reason::MissingTag(tag) => missing.push(tag.as_str()),
            Reason::ExcludedTag(tag) => excluded.push(tag.as_str()),
        }
    }
    for (label, tags) in [("not matched", missing), ("excluded", excluded)] {
        if !tags.is_empty() {
            text.push_str(&format!(", tags {label} ['{}']", tags.join("', '")));
        }
    }
    ErrorCode::CLUSTER_NO_PEERS.because(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// Places a stream of 10 bytes. The tags `down` and `full` describe the state of a server, and `@` its location.
    fn place(
        servers: &[&str],
        replicas: i64,
        tags: &str,
        unique_tag: Option<&str>,
    ) -> Result<Vec<u32>, String> {
        let servers: Vec<_> = servers.iter().map(|tags| words(tags)).collect();
        let candidates = (1..).map(NodeId).zip(&servers).map(|(node, tags)| {
            let has = |word: &str| tags.iter().any(|tag| tag == word);
            let available = if has("full") { 9 } else { 10 };
            let location = tags.iter().find_map(|tag| tag.strip_prefix('@')).map(Location::parse);
            Candidate { node, tags, location, is_online: !has("down"), available, ..Candidate::default() }
        });
        let placement = Some(Placement { tags: words(tags), ..Placement::default() });
        let config =
            StreamConfig { num_replicas: replicas, max_bytes: 10, placement, ..StreamConfig::default() };
        select(&config, Vec::new(), candidates.collect(), &Rules { unique_tag, ..Rules::default() })
            .map(|nodes| nodes.iter().map(|node| node.0).collect())
            .map_err(|unplaced| {
                ApiError::from(unplaced).description.replace("no suitable peers for placement", "")
            })
    }

    #[test]
    fn a_majority_of_the_replicas_is_online() {
        assert_eq!(place(&["down", "", "", ""], 3, "", None), Ok(vec![2, 3, 4]));
        assert_eq!(place(&["down", "", ""], 3, "", None), Ok(vec![2, 3, 1]));
        assert_eq!(place(&["down", "down", ""], 3, "", None).unwrap_err(), ", peer offline");
        assert_eq!(place(&["down", ""], 2, "", None).unwrap_err(), ", peer offline");
    }

    #[test]
    fn replicas_prefer_separate_hosts_and_zones_but_do_not_need_them() {
        for (servers, expected) in [
            (["@1", "@1", "@2", "@2", "@3"], [1, 3, 5]),
            (["@a/1", "@a/2", "@a/3", "@b/4", "@c/5"], [1, 4, 5]),
            (["@a/1", "@a/1", "@b/2", "@b/2", "@a/3"], [1, 3, 5]),
            (["@1", "@1", "@1", "@2 down", "@3 full"], [1, 2, 3]),
            (["@1", "@1", "@1", "@2", ""], [1, 2, 3]),
        ] {
            assert_eq!(place(&servers, 3, "", None), Ok(expected.to_vec()), "{servers:?}");
        }
    }

    #[test]
    fn zones_differ_unless_the_stream_names_one() {
        let servers = ["az:1", "az:1", "az:2", ""];
        assert_eq!(place(&servers, 2, "", Some("az:")), Ok(vec![1, 3]));
        assert_eq!(place(&servers, 3, "", Some("az:")).unwrap_err(), ", server tag not unique");
        assert_eq!(place(&servers, 2, "AZ:1", Some("az:")), Ok(vec![1, 2]));
    }

    #[test]
    fn only_missing_or_offline_servers_are_worth_waiting_for() {
        let lacks_servers = |cluster: &str, tags: &str, is_online| {
            let placement =
                Placement { cluster: cluster.to_owned(), tags: words(tags), ..Placement::default() };
            let config =
                StreamConfig { num_replicas: 2, placement: Some(placement), ..StreamConfig::default() };
            let candidates = vec![Candidate { is_online, ..Candidate::default() }];
            select(&config, Vec::new(), candidates, &Rules::default()).unwrap_err().lacks_servers
        };
        assert!(lacks_servers("", "", true) && lacks_servers("", "", false));
        assert!(!lacks_servers("other", "", true) && !lacks_servers("", "ssd", true));
    }

    #[test]
    fn the_error_lists_every_reason() {
        assert_eq!(
            place(&["a b full", "a b !jetstream", "a", "b", "a b c"], 1, "a b !c", None).unwrap_err(),
            ", exclude tag set, insufficient storage, tags not matched ['a', 'b'], tags excluded ['c']"
        );
    }
}
