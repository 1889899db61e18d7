//! Checks whether the streams of departing servers fit on the servers that remain.
//!
//! The meta leader does the actual placement. This check exists to refuse a scale-down before any data moves.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::live::server::Server;
use crate::nats::system::Replica;

/// A server with this tag gets no new replicas.
const EXCLUDE_TAG: &str = "!jetstream";

/// A remaining server and its unused capacity.
struct Host<'a> {
    name: &'a str,
    tags: &'a [String],
    free_file: i64,
    free_memory: i64,
    free_ha_assets: Option<i64>,
}

impl<'a> Host<'a> {
    fn of(server: &'a Server) -> Option<Self> {
        let jetstream = server.jetstream()?;
        let free = |(used, limit): (i64, i64), reserved: i64| limit.saturating_sub(used.max(reserved));
        Some(Self {
            name: &server.name,
            tags: &server.report.as_ref()?.tags,
            free_file: free(jetstream.storage, jetstream.reserved_storage),
            free_memory: free(jetstream.memory, jetstream.reserved_memory),
            free_ha_assets: jetstream.free_ha_assets,
        })
    }

    fn matches(&self, wanted: &[String]) -> bool {
        let has = |tag: &str| self.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
        wanted.iter().all(|tag| tag.strip_prefix('!').map_or_else(|| has(tag), |excluded| !has(excluded)))
    }

    /// The value that two replicas must not share: the unique tag if there is one, otherwise the server.
    fn domain(&self, unique: Option<&str>) -> Option<String> {
        let Some(prefix) = unique else { return Some(self.name.to_owned()) };
        self.tags.iter().map(|tag| tag.to_lowercase()).find(|tag| tag.starts_with(prefix))
    }

    const fn free(&self, stream: &Replica) -> i64 {
        if stream.in_memory { self.free_memory } else { self.free_file }
    }
}

/// The streams that do not fit on the first `remaining` servers, each with the reason, sorted by name.
#[must_use]
pub fn misfits(servers: &[Server], remaining: i32, unique_tag: Option<&str>) -> Vec<String> {
    let (staying, leaving): (Vec<_>, Vec<_>) = servers.iter().partition(|server| server.ordinal < remaining);
    let mut hosts: Vec<Host<'_>> = staying.into_iter().filter_map(Host::of).collect();
    let streams = leaving.iter().flat_map(|server| server.replicas.iter().flatten());
    let streams: BTreeMap<_, _> = streams.map(|stream| (&stream.group.name, stream)).collect();
    let mut streams: Vec<&Replica> = streams.into_values().collect();
    streams.sort_by_key(|stream| Reverse(stream.bytes));
    let unique_tag = unique_tag.map(str::to_lowercase);
    let mut misfits: Vec<String> = streams
        .into_iter()
        .filter_map(|stream| {
            let reason = place(stream, &mut hosts, unique_tag.as_deref()).err()?;
            Some(format!("{} ({reason})", stream.group.name))
        })
        .collect();
    misfits.sort();
    misfits
}

/// Assigns the stream's replicas to hosts and deducts the space that new replicas need.
fn place(stream: &Replica, hosts: &mut [Host<'_>], unique: Option<&str>) -> Result<(), String> {
    if stream.replicas > hosts.len() {
        return Err(format!("{} replicas", stream.replicas));
    }
    let mut eligible: Vec<_> = hosts.iter_mut().filter(|host| host.matches(&stream.tags)).collect();
    if stream.replicas > eligible.len() {
        return Err(format!("placement tags {}", stream.tags.join(", ")));
    }
    let holds = |host: &Host<'_>| stream.group.members.contains(host.name);
    eligible.retain(|host| holds(host) || !host.tags.iter().any(|tag| tag == EXCLUDE_TAG));
    if stream.replicas > eligible.len() {
        return Err(format!("servers are tagged {EXCLUDE_TAG}"));
    }
    let is_replicated = stream.replicas > 1;
    eligible.retain(|host| holds(host) || !is_replicated || host.free_ha_assets.is_none_or(|free| free > 0));
    if stream.replicas > eligible.len() {
        return Err("servers have reached max_ha_assets".to_owned());
    }
    // A placement tag with the unique prefix switches the uniqueness rule off for that stream.
    let unique =
        unique.filter(|prefix| !stream.tags.iter().any(|tag| tag.to_lowercase().starts_with(prefix)));
    let mut unused: BTreeSet<String> = eligible.iter().filter_map(|host| host.domain(unique)).collect();
    if stream.replicas > unused.len() {
        return Err(format!("needs {} distinct {} tags", stream.replicas, unique.unwrap_or_default()));
    }
    eligible.sort_by_key(|host| {
        Reverse((holds(host), host.free(stream) >= stream.bytes, host.free_ha_assets, host.free(stream)))
    });
    let chosen =
        eligible.into_iter().filter(|host| host.domain(unique).is_some_and(|domain| unused.remove(&domain)));
    let new: Vec<_> = chosen.take(stream.replicas).filter(|host| !holds(host)).collect();
    if new.iter().any(|host| host.free(stream) < stream.bytes) {
        return Err(format!("needs {} bytes of free storage", stream.bytes));
    }
    for host in new {
        *(if stream.in_memory { &mut host.free_memory } else { &mut host.free_file }) -= stream.bytes;
        host.free_ha_assets = host.free_ha_assets.map(|free| free - i64::from(is_replicated));
    }
    Ok(())
}
