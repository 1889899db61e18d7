//! Requests to one server through the system account: monitoring, reload and membership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::Time;
use api::event::ServerApiResponse;
use api::jetstream::cluster::PeerInfo;
use api::jetstream::stream::Storage;
use api::monitor::{
    ConnInfo, ConnState, Connz, ConnzOptions, Demandz, DemandzOptions, Empty, HealthError, HealthStatus,
    JetStreamAccount, Jsz, JszOptions, MetaClusterInfo, ServerFaults, StreamDetail, SubjectDemand,
    UpgradeInfo, Varz,
};
use config::options::CONFIG_HASH;
use crd::nats_account::QuotaUse;
use serde::de::DeserializeOwned;

use super::client::{Connection, Error, Target};
use super::document;

/// The most pages of a connection listing, which is about 65,000 connections.
const PAGES_MAX: usize = 64;

/// Moves all streams off a server.
pub const EVACUATE: &str = "$JS.API.SERVER.EVACUATE";
/// Removes a server from the meta group.
pub const REMOVE: &str = "$JS.API.SERVER.REMOVE";
/// Transfers meta leadership.
pub const STEP_DOWN: &str = "$JS.API.META.LEADER.STEPDOWN";
/// Lowers the meta group's quorum.
pub const RESCUE: &str = "$JS.API.META.RESCUE";
/// Gives up the earlier stores of a server, for its unreplicated streams.
pub const RESCUE_STORE: &str = "$JS.API.SERVER.RESCUE";
/// Prefix of the operator's reply subjects.
pub const INBOX_PREFIX: &str = "_INBOX_MYELIN_OPERATOR";

/// A server's report on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Identity of the process; a new one at every start.
    pub server_id: String,
    /// Myelin's version, or that of a server which is not Myelin.
    pub version: String,
    /// Hash of the configuration that the process runs; `None` when it carries none.
    pub config_hash: Option<String>,
    /// Client connections.
    pub connections: i64,
    /// Route connections.
    pub routes: i64,
    /// The servers that these routes lead to.
    pub peers: i64,
    /// Server tags.
    pub tags: Vec<String>,
    /// The JetStream report; `None` if JetStream is disabled.
    pub jetstream: Option<JetStreamReport>,
}

/// A server's JetStream usage and health.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JetStreamReport {
    /// Streams of all accounts.
    pub streams: i64,
    /// Their consumers.
    pub consumers: i64,
    /// Bytes of streams in files: in use, and allowed.
    pub storage: (i64, i64),
    /// Bytes of streams in memory: in use, and allowed.
    pub memory: (i64, i64),
    /// The error of its health check; `None` if it is healthy.
    pub health_error: Option<String>,
    /// The streams that failed a second, detailed health check. Known only for a server with rebalancing, and if
    /// nothing but streams failed it.
    pub unhealthy_streams: Option<BTreeSet<String>>,
    /// The streams that were being rebalanced during the requests for this report.
    pub moving_streams: BTreeSet<String>,
    /// Whether the volume is nearly full, whatever the limit allows.
    pub is_volume_low: bool,
    /// Whether the volume is full, so that file streams refuse messages.
    pub is_volume_full: bool,
    /// Quarantines, clock skew and a slow disk.
    pub faults: Option<ServerFaults>,
    /// The cluster version.
    pub upgrade: Option<UpgradeInfo>,
    /// Bytes reserved by the `max_bytes` of file streams.
    pub reserved_storage: i64,
    /// Bytes reserved by the `max_bytes` of memory streams.
    pub reserved_memory: i64,
    /// How many more replicated streams `max_ha_assets` allows; `None` without a limit.
    pub free_ha_assets: Option<i64>,
    /// The server's view of the meta group; `None` on a standalone server.
    pub meta: Option<MetaClusterInfo>,
    /// The stream groups that this server leads; `None` if the request failed.
    pub groups: Option<Vec<Group>>,
    /// The non-empty streams that have no other replica, as `account/stream`, each with the time of its first
    /// message; `None` if the request failed.
    pub unreplicated: Option<BTreeMap<String, Time>>,
    /// The use of the accounts' quotas in the whole cluster, by account. Empty if the request failed.
    pub quota_use: BTreeMap<String, QuotaUse>,
}

/// A Raft group as one server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    /// `account/stream`.
    pub name: String,
    /// The servers that hold a replica, including the leader.
    pub members: BTreeSet<String>,
    /// The members that are offline, lagging or not yet voting.
    pub behind: BTreeSet<String>,
    /// The members that are joining or leaving.
    pub pending: BTreeSet<String>,
    /// The members that do not count towards the quorum.
    pub non_voters: BTreeSet<String>,
    /// The number of consumers of the stream.
    pub consumers: i64,
}

impl Group {
    /// Builds a group from its leader and the other replicas.
    #[must_use]
    pub fn new(name: String, leader: &str, peers: &[PeerInfo]) -> Self {
        let names = peers.iter().map(|peer| peer.name.as_str()).chain((!leader.is_empty()).then_some(leader));
        let behind = peers.iter().filter(|peer| !peer.current || peer.offline || peer.pending);
        Self {
            name,
            members: names.map(str::to_owned).collect(),
            behind: behind.map(|peer| peer.name.clone()).collect(),
            pending: peers.iter().filter(|peer| peer.pending).map(|peer| peer.name.clone()).collect(),
            non_voters: peers.iter().filter(|peer| peer.non_voter).map(|peer| peer.name.clone()).collect(),
            consumers: 0,
        }
    }

    fn of(account: &str, stream: &StreamDetail) -> Self {
        let cluster = stream.cluster.clone().unwrap_or_default();
        let group = Self::new(format!("{account}/{}", stream.name), &cluster.leader, &cluster.replicas);
        Self { consumers: stream.state.consumer_count, ..group }
    }
}

/// A stream replica on a server, with the requirements for placing it elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    /// The stream's Raft group.
    pub group: Group,
    /// The configured number of replicas.
    pub replicas: usize,
    /// Placement tags.
    pub tags: Vec<String>,
    /// Bytes stored or reserved, whichever is more.
    pub bytes: i64,
    /// Whether this is a memory stream.
    pub in_memory: bool,
}

/// Lists the streams that have a replica on a server.
///
/// # Errors
/// If the server does not answer.
pub async fn replicas(target: &Target) -> Result<Vec<Replica>, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let replica = |account: &str, stream: &StreamDetail| {
        let config = stream.config.clone().unwrap_or_default();
        Replica {
            group: Group::of(account, stream),
            replicas: usize::try_from(config.num_replicas).unwrap_or(1).max(1),
            bytes: i64::try_from(stream.state.bytes).unwrap_or(i64::MAX).max(config.max_bytes),
            in_memory: config.storage == Storage::Memory,
            tags: config.placement.unwrap_or_default().tags,
        }
    };
    streams(&mut connection, JszOptions { config: true, ..JszOptions::default() }, replica).await
}

/// Lists every stream that has a replica on a server, with its account and its configuration. With `consumers_of`, lists
/// the streams of that account which the server leads, with their consumers.
///
/// # Errors
/// If the server does not answer.
pub async fn stream_details(
    target: &Target,
    consumers_of: Option<&str>,
) -> Result<Vec<(String, StreamDetail)>, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let (account, consumer) = (consumers_of.unwrap_or_default().to_owned(), consumers_of.is_some());
    let options =
        JszOptions { account, consumer, stream_leader_only: consumer, config: true, ..JszOptions::default() };
    streams(&mut connection, options, |account, stream| (account.to_owned(), stream.clone())).await
}

async fn streams<T>(
    connection: &mut Connection,
    options: JszOptions,
    convert: fn(&str, &StreamDetail) -> T,
) -> Result<Vec<T>, Error> {
    Ok(streams_of(&accounts(connection, options).await?, convert))
}

fn streams_of<T>(accounts: &[JetStreamAccount], convert: fn(&str, &StreamDetail) -> T) -> Vec<T> {
    accounts
        .iter()
        .flat_map(|account| account.streams.iter().map(|stream| convert(&account.id, stream)))
        .collect()
}

/// All accounts with their streams.
async fn accounts(connection: &mut Connection, options: JszOptions) -> Result<Vec<JetStreamAccount>, Error> {
    // `faults` adds the streams of removed accounts, and the default page has only 1,024 accounts.
    let all = JszOptions { accounts: true, streams: true, faults: true, limit: i32::MAX.into(), ..options };
    let request = serde_json::to_vec(&all)?;
    let answer = send_with::<Jsz>(connection, "JSZ", &request).await?;
    let jsz = answer.data.document().ok_or_else(|| Error::Protocol("JSZ without data".to_owned()))?;
    Ok(jsz.account_details)
}

/// The view of the meta group of the server `name`, which may be in another cluster than `target`.
///
/// # Errors
/// If that server does not answer.
pub async fn meta_view(target: &Target, name: &str) -> Result<Option<MetaClusterInfo>, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let filter = serde_json::json!({ "server_name": name, "exact_match": true });
    let reply = connection.request("$SYS.REQ.SERVER.PING.JSZ", filter.to_string().as_bytes()).await?;
    let answer: ServerApiResponse<Jsz> = document::parse(&reply)?;
    Ok(answer.data.document().and_then(|jsz| jsz.meta))
}

/// The subject that deletes all streams of an account.
#[must_use]
pub fn purge(account: &str) -> String {
    format!("$JS.API.ACCOUNT.PURGE.{account}")
}

/// Sends a JetStream cluster administration request.
///
/// # Errors
/// If there is no reply, or the reply is an API error.
pub async fn administer(target: &Target, subject: &str, request: &serde_json::Value) -> Result<(), Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let reply = connection.request(subject, request.to_string().as_bytes()).await?;
    let reply: serde_json::Value = document::parse(&reply)?;
    reply["error"]["description"].as_str().map_or(Ok(()), |text| Err(Error::Refused(text.to_owned())))
}

/// The result of a reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reloaded {
    /// The server reloaded, and this is its new report.
    Done(Box<Report>),
    /// The server rejected the file with this error, and keeps its old configuration.
    Refused(String),
}

/// Asks a server about itself.
///
/// # Errors
/// When it does not answer.
pub async fn query(target: &Target) -> Result<Report, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    report(&mut connection).await
}

/// Asks a server about its JetStream; `None` when it has none.
async fn jetstream(connection: &mut Connection) -> Result<Option<JetStreamReport>, Error> {
    let request = serde_json::to_vec(&JszOptions { faults: true, ..JszOptions::default() })?;
    let answer = send_with::<Jsz>(connection, "JSZ", &request).await?;
    let Some(jsz) = answer.data.document().filter(|jsz| !jsz.disabled) else {
        return Ok(None);
    };
    let answer = send::<HealthStatus>(connection, "HEALTHZ").await?;
    let Some(health) = answer.data.document() else {
        return Err(Error::Protocol("HEALTHZ without data".to_owned()));
    };
    let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let is_clustered = jsz.meta.as_ref().is_some_and(|meta| meta.cluster_size > 1);
    let accounts = led_streams(connection).await;
    let led = accounts.as_deref().map(|accounts| {
        streams_of(accounts, |account, stream| {
            (Group::of(account, stream), (stream.state.messages > 0).then_some(stream.state.first_ts))
        })
    });
    let unreplicated = led.as_ref().map(|led| {
        let alone = led.iter().filter(|(group, _)| group.members.len() <= 1);
        alone.filter_map(|(group, first)| Some((group.name.clone(), (*first)?))).collect()
    });
    let groups = if is_clustered {
        led.map(|led| led.into_iter().map(|(group, _)| group).collect())
    } else {
        Some(Vec::new())
    };
    let max_ha_assets = jsz.limits.map(|limits| limits.max_ha_assets).filter(|max| *max > 0);
    // `ha_assets` includes the meta group, which does not count towards the limit.
    let replicated = jsz.stats.ha_assets.saturating_sub(1);
    let mut report = JetStreamReport {
        free_ha_assets: max_ha_assets.map(|max| max.saturating_sub(replicated)),
        groups,
        unreplicated,
        quota_use: accounts.iter().flatten().map(quota_use).collect(),
        meta: jsz.meta,
        faults: jsz.faults,
        upgrade: jsz.upgrade,
        is_volume_low: jsz.volume_low,
        is_volume_full: jsz.volume_full,
        reserved_storage: signed(jsz.stats.reserved_storage),
        reserved_memory: signed(jsz.stats.reserved_memory),
        streams: jsz.streams,
        consumers: jsz.consumers,
        storage: (signed(jsz.stats.storage), jsz.config.max_storage),
        memory: (signed(jsz.stats.memory), jsz.config.max_memory),
        health_error: (health.status_code != 200)
            .then(|| if health.error.is_empty() { health.status.clone() } else { health.error.clone() }),
        ..JetStreamReport::default()
    };
    if report.meta.as_ref().is_some_and(|meta| meta.rebalance.is_some()) {
        add_moves(connection, &mut report).await?;
    }
    Ok(Some(report))
}

/// Adds what shows whether a replica is behind only because it is being moved.
async fn add_moves(connection: &mut Connection, report: &mut JetStreamReport) -> Result<(), Error> {
    if report.health_error.is_none() && report.groups.iter().flatten().all(|group| group.pending.is_empty()) {
        return Ok(());
    }
    if report.health_error.is_some() {
        let details = send_with::<HealthStatus>(connection, "HEALTHZ", br#"{"details":true}"#).await?;
        report.unhealthy_streams = details.data.document().and_then(|details| unhealthy_streams(&details));
    }
    // A move may have begun or ended between the requests.
    let later = send::<Jsz>(connection, "JSZ").await?.data.document().and_then(|jsz| jsz.meta);
    let moves = report.meta.iter().chain(&later).filter_map(|meta| meta.rebalance.as_ref()?.current.as_ref());
    report.moving_streams = moves.map(|it| format!("{}/{}", it.account, it.stream)).collect();
    Ok(())
}

fn unhealthy_streams(details: &HealthStatus) -> Option<BTreeSet<String>> {
    let name = |it: &HealthError| (!it.stream.is_empty()).then(|| format!("{}/{}", it.account, it.stream));
    match details.status_code {
        200 => Some(BTreeSet::new()),
        _ if details.errors.is_empty() => None,
        _ => details.errors.iter().map(name).collect(),
    }
}

/// All accounts with the streams that a server leads; `None` if the request failed.
async fn led_streams(connection: &mut Connection) -> Option<Vec<JetStreamAccount>> {
    let led = accounts(connection, JszOptions { stream_leader_only: true, ..JszOptions::default() });
    led.await.inspect_err(|error| tracing::warn!(%error, "failed to list a server's streams")).ok()
}

/// An account's `reserved` fields hold its limits, which are all ones if it has none.
fn quota_use(account: &JetStreamAccount) -> (String, QuotaUse) {
    let percent = |used: u64, limit: u64| {
        i64::try_from(used.saturating_mul(100).checked_div(limit).filter(|_| limit < u64::MAX)?).ok()
    };
    let file_percent = percent(account.stats.storage, account.stats.reserved_storage);
    let memory_percent = percent(account.stats.memory, account.stats.reserved_memory);
    (account.id.clone(), QuotaUse { file_percent, memory_percent })
}

/// Reloads a server and returns its new report.
///
/// # Errors
/// When it does not answer. A refusal is not an error.
pub async fn reload(target: &Target) -> Result<Reloaded, Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    match send::<Empty>(&mut connection, "RELOAD").await {
        Ok(_) => {}
        Err(Error::Refused(text) | Error::Denied(text)) => return Ok(Reloaded::Refused(text)),
        Err(error) => return Err(error),
    }
    // The reload may have closed this connection: the login can have changed with it.
    match report(&mut connection).await {
        Ok(report) => Ok(Reloaded::Done(Box::new(report))),
        Err(_) => query(target).await.map(|report| Reloaded::Done(Box::new(report))),
    }
}

async fn report(connection: &mut Connection) -> Result<Report, Error> {
    let answer = send::<Varz>(connection, "VARZ").await?;
    let Some(varz) = answer.data.document() else {
        return Err(Error::Protocol("VARZ without data".to_owned()));
    };
    // A server with JetStream shows its settings there.
    let jetstream = if varz.jetstream.config.is_some() { jetstream(connection).await? } else { None };
    Ok(Report {
        jetstream,
        server_id: varz.server_id,
        // `version` is the nats-server release that Myelin is compatible with.
        version: varz.go.strip_prefix("myelin-").map_or(varz.version, str::to_owned),
        config_hash: varz.metadata.get(CONFIG_HASH).cloned(),
        connections: varz.connections,
        routes: varz.routes,
        peers: varz.remotes,
        tags: varz.tags,
    })
}

/// Connections of an account at a server, with their subscriptions; and the identity of the server.
///
/// # Errors
/// When it does not answer.
pub async fn connections(target: &Target, account: &str) -> Result<(String, Vec<ConnInfo>), Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let mut all = Vec::new();
    for _ in 0..PAGES_MAX {
        let options = ConnzOptions {
            subscriptions_detail: true,
            acc: account.to_owned(),
            offset: i64::try_from(all.len()).unwrap_or(i64::MAX),
            ..ConnzOptions::default()
        };
        let page = page(&mut connection, &options).await?;
        let is_empty = page.connections.is_empty();
        all.extend(page.connections);
        let total = usize::try_from(page.total).unwrap_or(0);
        if is_empty || all.len() >= total {
            break;
        }
    }
    Ok((connection.server_id().to_owned(), all))
}

/// The server's id, and the account's connections that closed `within` this time, each with its age.
///
/// # Errors
/// When it does not answer.
pub async fn gone(
    target: &Target,
    account: &str,
    within: Duration,
) -> Result<(String, Vec<(ConnInfo, Duration)>), Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let mut all = Vec::new();
    let mut offset = 0;
    for _ in 0..PAGES_MAX {
        let options = ConnzOptions {
            // The latest first, so that the rest need not be read.
            sort: "stop".to_owned(),
            state: ConnState::Closed,
            subscriptions_detail: true,
            acc: account.to_owned(),
            offset,
            ..ConnzOptions::default()
        };
        let page = page(&mut connection, &options).await?;
        let count = page.connections.len();
        offset += i64::try_from(count).unwrap_or(i64::MAX);
        // By the clock of the server, which is not ours.
        let ago = |info: ConnInfo| {
            let ago = page.now.saturating_since(info.stop);
            (info, ago)
        };
        let before = all.len();
        all.extend(page.connections.into_iter().map(ago).take_while(|(_, ago)| *ago <= within));
        if count == 0 || all.len() - before < count || offset >= page.total {
            break;
        }
    }
    Ok((connection.server_id().to_owned(), all))
}

/// The server's id, and its publish counts for an account's subjects, in the same order.
///
/// # Errors
/// If the server does not answer. nats-server does not support this request.
pub async fn demand(
    target: &Target,
    account: &str,
    subjects: &[String],
) -> Result<(String, Vec<SubjectDemand>), Error> {
    let mut connection = Connection::open(target, INBOX_PREFIX).await?;
    let options = DemandzOptions { acc: account.to_owned(), subjects: subjects.to_vec() };
    let request = serde_json::to_vec(&options)?;
    let answer = send_with::<Demandz>(&mut connection, "DEMANDZ", &request).await?;
    let Some(demand) = answer.data.document() else {
        return Err(Error::Protocol("DEMANDZ without data".to_owned()));
    };
    Ok((connection.server_id().to_owned(), demand.subjects))
}

/// One page of connections.
async fn page(connection: &mut Connection, options: &ConnzOptions) -> Result<Connz, Error> {
    let request = serde_json::to_vec(options)?;
    let answer = send_with::<Connz>(connection, "CONNZ", &request).await?;
    answer.data.document().ok_or_else(|| Error::Protocol("CONNZ without data".to_owned()))
}

pub(super) async fn send<T: Default + DeserializeOwned>(
    connection: &mut Connection,
    what: &str,
) -> Result<ServerApiResponse<T>, Error> {
    send_with(connection, what, b"").await
}

async fn send_with<T: Default + DeserializeOwned>(
    connection: &mut Connection,
    what: &str,
    request: &[u8],
) -> Result<ServerApiResponse<T>, Error> {
    let subject = format!("$SYS.REQ.SERVER.{}.{what}", connection.server_id());
    let bytes = connection.request(&subject, request).await?;
    let answer: ServerApiResponse<T> = document::parse(&bytes)?;
    match answer.error {
        Some(error) => Err(Error::Refused(error.description)),
        None => Ok(answer),
    }
}
