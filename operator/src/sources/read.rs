//! Reads a source: through the account's own API for consumers, streams and services, through the system account for queue groups.
//!
//! Streams and consumers are read through the JetStream API, so the values always come from their leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::jobs::Jobs;
use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::Retention;
use crd::NatsCluster;
use crd::conditions::Reason;
use crd::jetstream::options::{AssetOptions, ClusterRef};
use crd::nats_autoscaler::source::{ConsumerSource, ServiceSource, Source, WorkqueueSource};
use futures::future::try_join_all;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client};
use parking_lot::Mutex;
use serde::Deserialize;

use super::consumer_lists::Lists;
use super::need::{Counts, Published, Reading, Sample};
use super::queue::Queue;
use super::queue_groups::{self, Account, Accounts, Gap, PendingBytes};
use crate::connection::dependency::Dependency;
use crate::connection::jetstream::Js;
use crate::connection::outage::PlannedOutage;
use crate::connection::problem::Problem;
use crate::connection::resolver::{Connection, Key, Resolver};
use crate::live::access::Access;
use crate::live::jwts;
use crate::live::resources::{self};
use crate::metrics::Metrics;
use crate::nats::client::Target;
use crate::nats::document;
use crate::nats::session::{Listener, Session};
use crate::objects::identity::Identity;
use crate::settings::Settings;

/// How long a source's resolved addresses are cached.
const LINK_AGE_MAX: Duration = Duration::from_secs(30);
/// The request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to collect the statistics of a service's instances.
const GATHER_WINDOW: Duration = Duration::from_millis(500);
/// The account of a cluster without authentication.
const GLOBAL_ACCOUNT: &str = "$G";
/// The most autoscaler connections per namespace.
const SESSIONS_MAX: usize = 16;
/// The most pages of subject counts, with 100,000 subjects each.
const SUBJECT_PAGES_MAX: u64 = 20;
/// The most consumers of a work queue whose workers are read.
const WORKER_LISTS_MAX: usize = 32;

/// The clients and shared connections that reading a source needs.
pub struct Reader<'a> {
    /// The Kubernetes client.
    pub client: &'a Client,
    /// The operator's settings.
    pub settings: &'a Settings,
    /// The operator's metrics.
    pub metrics: &'a Metrics,
    /// The open connections.
    pub sessions: &'a Sessions,
}

/// How a source is reached.
pub enum Link {
    /// By a connection to its account.
    Account {
        /// When it was resolved.
        at: Instant,
        /// The resolved settings.
        connection: Box<Connection>,
        /// The connection.
        shared: Arc<Shared>,
        /// The servers, for a service with activation.
        system: Option<Servers>,
    },
    /// Through the system account of each server.
    System {
        /// When it was resolved.
        at: Instant,
        /// The servers.
        servers: Servers,
    },
}

/// The servers of a cluster, for requests about one account.
pub struct Servers {
    targets: Vec<Target>,
    /// Set if the cluster has servers that cannot be asked.
    gap: Gap,
    /// The account's shared cache.
    account: Arc<Account>,
}

impl Link {
    const fn at(&self) -> Instant {
        match self {
            Self::Account { at, .. } | Self::System { at, .. } => *at,
        }
    }
}

/// The connections and caches that all sources share.
#[derive(Default)]
pub struct Sessions {
    /// Connections by key. One closes when its last source is dropped.
    connections: Mutex<HashMap<Key, Held>>,
    accounts: Accounts,
}

/// A connection and its cached consumer lists.
pub struct Shared {
    session: Session,
    lists: Lists,
}

/// A connection, and the namespace that its login comes from.
struct Held {
    home: String,
    shared: Weak<Shared>,
}

impl Sessions {
    fn of(&self, connection: &Connection) -> Result<Arc<Shared>, Problem> {
        let mut sessions = self.connections.lock();
        if let Some(shared) = sessions.get(&connection.key).and_then(|held| held.shared.upgrade()) {
            return Ok(shared);
        }
        sessions.retain(|_, held| held.shared.strong_count() > 0);
        if sessions.values().filter(|held| held.home == connection.home).count() >= SESSIONS_MAX {
            let text = format!(
                "namespace {} has reached the limit of {SESSIONS_MAX} autoscaler connections",
                connection.home
            );
            return Err(Problem::transient(Reason::TooManyConnections, text));
        }
        let session = Session::new(connection.options.clone(), Arc::new(IgnoreAdvisories));
        let shared = Arc::new(Shared { session, lists: Lists::default() });
        let held = Held { home: connection.home.clone(), shared: Arc::downgrade(&shared) };
        sessions.insert(connection.key, held);
        Ok(shared)
    }
}

/// Ignores advisories, because sources are polled.
struct IgnoreAdvisories;

impl Listener for IgnoreAdvisories {
    fn up(&self) {}
    fn changed(&self, _: &str, _: Option<&str>) {}
    fn counted(&self, _: &str) {}
}

/// Reads a source that is polled every `interval`. Resolves `link` again if it is missing or old.
///
/// # Errors
/// If the source cannot be read.
pub async fn read(
    reader: &Reader<'_>,
    namespace: &str,
    source: &Source,
    link: &mut Option<Link>,
    interval: Duration,
) -> Result<Reading, Problem> {
    if link.as_ref().is_none_or(|link| link.at().elapsed() >= LINK_AGE_MAX) {
        let fresh = Box::pin(reach(reader, namespace, source)).await?;
        *link = Some(fresh);
    }
    let Some(usable) = link.as_ref() else {
        return Err(Problem::transient(Reason::Unreachable, "not connected"));
    };
    let result = ask(reader, source, usable, interval).await;
    // The servers may have new addresses.
    if result.as_ref().map_or_else(Problem::is_unreachable, |reading| reading.gap.is_some()) {
        *link = None;
    }
    result
}

/// The operation of the source's NatsCluster that explains why a read that began at `started` failed, if any.
pub async fn planned_outage(
    reader: &Reader<'_>,
    namespace: &str,
    source: &Source,
    problem: &Problem,
    started: Timestamp,
) -> Option<PlannedOutage> {
    if !PlannedOutage::can_cause(problem.reason()) {
        return None;
    }
    let mut resolver = Resolver::new(reader.client, reader.settings, namespace);
    // The resolver records the cluster even if it then finds no server.
    let _ = resolver.resolve(&options(source)).await;
    let (namespace, name) = resolver.depends.iter().find_map(Dependency::as_cluster)?;
    let cluster = Api::<NatsCluster>::namespaced(reader.client.clone(), namespace).get(name).await.ok()?;
    PlannedOutage::of(&cluster, started)
}

/// The pending bytes of an account's connections.
///
/// # Errors
/// When the namespace may not see the account, or a server does not answer.
pub async fn pending_bytes(
    reader: &Reader<'_>,
    namespace: &str,
    reference: &ClusterRef,
) -> Result<PendingBytes, Problem> {
    let options = AssetOptions { cluster_ref: Some(reference.clone()), ..AssetOptions::default() };
    // Resolving checks that the namespace may use the account.
    Resolver::new(reader.client, reader.settings, namespace).resolve(&options).await?;
    match Box::pin(system(reader, namespace, reference)).await? {
        Servers { gap: Some(gap), .. } => Err(Problem::transient(Reason::Unreachable, gap)),
        Servers { targets, account, .. } => queue_groups::pending_bytes(&targets, &account).await,
    }
}

/// The jobs of a source's consumers, with their workers. `None` stands for a consumer whose server does not report them.
///
/// # Errors
/// If a consumer cannot be read.
pub async fn jobs(reader: &Reader<'_>, source: &Source, link: &Link) -> Result<Vec<Option<Jobs>>, Problem> {
    let Link::Account { connection, shared, .. } = link else { return Ok(Vec::new()) };
    let js = jetstream(reader, connection, shared);
    let (stream, names) = match (&source.consumer, &source.workqueue) {
        (Some(own), _) => (&own.stream, vec![own.consumer.clone()]),
        (_, Some(own)) => {
            let is_queue = js
                .stream(&own.stream)
                .await?
                .is_some_and(|info| info.config.retention == Retention::WorkQueue);
            let served = if is_queue { served_consumers(&js, own).await? } else { Vec::new() };
            let used = served.into_iter().filter(|info| info.num_ack_pending + info.num_waiting > 0);
            (&own.stream, used.map(|info| info.name).collect())
        }
        (None, None) => return Ok(Vec::new()),
    };
    if names.len() > WORKER_LISTS_MAX {
        return Ok(vec![None]);
    }
    let infos = try_join_all(names.iter().map(|name| js.consumer(stream, name))).await?;
    Ok(infos.into_iter().flatten().map(|info| Some(*info.health?.jobs?)).collect())
}

fn jetstream<'a>(reader: &Reader<'a>, connection: &'a Connection, shared: &'a Shared) -> Js<'a> {
    Js {
        session: &shared.session,
        prefix: &connection.prefix,
        timeout: connection.request_timeout.min(REQUEST_TIMEOUT),
        metrics: reader.metrics,
    }
}

fn options(source: &Source) -> AssetOptions {
    AssetOptions {
        account: source.account.clone().unwrap_or_default(),
        account_ref: source.account_ref.clone(),
        cluster_ref: source.cluster_ref.clone(),
        ..AssetOptions::default()
    }
}

/// Resolves a source. An existing connection with the same settings is reused.
async fn reach(reader: &Reader<'_>, namespace: &str, source: &Source) -> Result<Link, Problem> {
    // Even for a queue group, resolving checks that the namespace may use the account.
    let connection =
        Resolver::new(reader.client, reader.settings, namespace).resolve(&options(source)).await?;
    let at = Instant::now();
    if let (Some(_), Some(reference)) = (&source.queue_group, &source.cluster_ref) {
        return Ok(Link::System { at, servers: Box::pin(system(reader, namespace, reference)).await? });
    }
    let shared = reader.sessions.of(&connection)?;
    let system = match &source.cluster_ref {
        Some(reference) if !source.activation_subjects().is_empty() => {
            Some(Box::pin(system(reader, namespace, reference)).await?)
        }
        _ => None,
    };
    Ok(Link::Account { at, connection: Box::new(connection), shared, system })
}

/// The servers of a cluster, and the referenced account.
async fn system(reader: &Reader<'_>, namespace: &str, reference: &ClusterRef) -> Result<Servers, Problem> {
    let namespace = if reference.namespace.is_empty() { namespace } else { &reference.namespace };
    let clusters: Api<NatsCluster> = Api::namespaced(reader.client.clone(), namespace);
    let cluster = clusters.get(&reference.name).await?;
    let identity = Identity::of(&cluster).map_err(Problem::Operator)?;
    let live =
        Box::pin(resources::read(reader.client, &identity, &cluster)).await.map_err(Problem::Operator)?;
    let starting = || Problem::transient(Reason::Unreachable, "the cluster has no ready server");
    let access = Access::new(&identity, &cluster, &live).map_err(Problem::Operator)?.ok_or_else(starting)?;
    // A server that is not ready has members too. So has one that is stopping, but it accepts no connection.
    let staying = live.servers.iter().filter(|server| !server.stopping);
    let targets: Vec<Target> = staying.filter_map(|server| access.target(server)).collect();
    if targets.is_empty() {
        return Err(starting());
    }
    let all = live.servers.len().max(usize::try_from(live.size()).unwrap_or(0));
    let gap =
        (targets.len() < all).then(|| format!("{} of {all} servers are not running", all - targets.len()));
    let auth = &cluster.spec.auth;
    let account = match (&auth.jwt, reference.account.as_str()) {
        _ if auth.mode.uses_global_account() => GLOBAL_ACCOUNT.to_owned(),
        (Some(jwt), named) => jwts::user(jwt, live.jwts.as_ref(), named)?.account,
        (None, "") => auth.managed_accounts().next().unwrap_or_default().to_owned(),
        (None, named) => named.to_owned(),
    };
    Ok(Servers { targets, gap, account: reader.sessions.accounts.of(&identity.uid, &account) })
}

async fn ask(
    reader: &Reader<'_>,
    source: &Source,
    link: &Link,
    interval: Duration,
) -> Result<Reading, Problem> {
    let sample = match link {
        Link::System { servers: Servers { targets, gap, account }, .. } => {
            return match &source.queue_group {
                Some(group) => {
                    let reading = account.read(targets, group, interval).await?;
                    Ok(Reading { gap: gap.clone().or(reading.gap), ..reading })
                }
                None => Err(Problem::stalled(Reason::InvalidSpec, "the source is empty")),
            };
        }
        Link::Account { connection, shared, system, .. } => {
            let (session, js) = (&shared.session, jetstream(reader, connection, shared));
            if let Some(consumer) = &source.consumer {
                let (stream, name) = (&consumer.stream, &consumer.consumer);
                let reading = match shared.lists.find(&js, stream, name, interval).await {
                    Some(listed) => listed,
                    None => self::consumer(&js, stream, name)
                        .await
                        .map(|own| Reading::new(Timestamp::now(), own))?,
                };
                return check_target(consumer, &reading.sample).map(|()| reading);
            } else if let Some(workqueue) = &source.workqueue {
                work_queue(&js, workqueue).await?
            } else if let Some(service) = &source.service {
                let subjects = source.activation_subjects();
                let (published, unanswered) = match system {
                    Some(servers) => servers.account.published(&servers.targets, subjects, interval).await?,
                    None => (Published::new(), None),
                };
                let sample = Sample::Service { instances: instances(session, service).await?, published };
                let gap = system.as_ref().and_then(|servers| servers.gap.clone()).or(unanswered);
                return Ok(Reading { at: Timestamp::now(), sample, gap });
            } else {
                return Err(Problem::stalled(Reason::InvalidSpec, "the source is empty"));
            }
        }
    };
    Ok(Reading::new(Timestamp::now(), sample))
}

/// Fails for a source that sets no target, if its consumer has no deadline either.
fn check_target(source: &ConsumerSource, sample: &Sample) -> Result<(), Problem> {
    let has_deadline = matches!(sample, Sample::Consumer { queue, .. } if queue.deadline.is_some());
    if has_deadline || source.start_within.is_some() || !source.targets_wait() {
        return Ok(());
    }
    let ConsumerSource { stream, consumer, .. } = source;
    let text = format!(
        "consumer {consumer} of stream {stream} has no deadline: set one, or set startWithin in this source"
    );
    Err(Problem::transient(Reason::SourceMissing, text))
}

async fn consumer(js: &Js<'_>, stream: &str, name: &str) -> Result<Sample, Problem> {
    let info = js.consumer(stream, name).await?.ok_or_else(|| {
        Problem::transient(
            Reason::SourceMissing,
            format!("stream {stream} has no consumer {name}, or there is no such stream"),
        )
    })?;
    Ok(Sample::of_consumer(&info))
}

/// The messages of a stream and, for a work queue, the jobs in progress. The consumers of other streams may belong to
/// other applications.
async fn work_queue(js: &Js<'_>, source: &WorkqueueSource) -> Result<Sample, Problem> {
    let (messages, removed, retention) = messages(js, source).await?;
    if retention != Retention::WorkQueue {
        return Ok(Sample::Stream { messages, ended: removed, queue: Queue::default() });
    }
    let served = served_consumers(js, source).await?;
    // Replayed dead letters are jobs too, but only their consumer holds them.
    let replayed = served.iter().filter_map(|info| Some(info.dead_letters.as_ref()?.replaying));
    let messages = replayed.fold(messages, i64::saturating_add_unsigned);
    let queue = served.iter().map(Queue::of).reduce(Queue::and);
    // The stream's count includes the jobs of other filters.
    let ended = queue.map_or(removed, |own| (own.finished + own.given_up) as u64);
    Ok(Sample::Stream { messages, ended, queue: queue.filter(|_| messages > 0).unwrap_or_default() })
}

/// The consumers of a work queue that read any of the source's subjects.
async fn served_consumers(js: &Js<'_>, source: &WorkqueueSource) -> Result<Vec<ConsumerInfo>, Problem> {
    let mut consumers = match js.consumers(&source.stream, |_| true).await {
        // The permission is optional.
        Err(problem) if problem.reason() == Reason::PermissionDenied => Vec::new(),
        consumers => consumers?,
    };
    consumers.retain(|info| {
        let own = info.config.as_ref().map_or(&[][..], |config| config.filters());
        let overlaps =
            |filter: &String| own.iter().any(|it| subject::overlaps(it.as_bytes(), filter.as_bytes()));
        own.is_empty() || source.filter.as_ref().is_none_or(overlaps)
    });
    Ok(consumers)
}

/// Counts the messages of a stream, or those of some of its subjects, and all that have left it.
async fn messages(js: &Js<'_>, source: &WorkqueueSource) -> Result<(i64, u64, Retention), Problem> {
    let Some(filter) = &source.filter else {
        let info = js.stream(&source.stream).await?.ok_or_else(|| missing(&source.stream))?;
        let removed = info.state.last_seq.saturating_sub(info.state.messages);
        return Ok((i64::try_from(info.state.messages).unwrap_or(i64::MAX), removed, info.config.retention));
    };
    let (mut messages, mut removed, mut retention) = (0_i64, 0, Retention::default());
    let mut offset = 0_u64;
    for _ in 0..SUBJECT_PAGES_MAX {
        let details = StreamInfoDetails {
            subjects_filter: filter.clone(),
            offset: offset.cast_signed(),
            deleted_details: false,
        };
        let request = api::jetstream::client::stream_details(&source.stream, &details);
        let subject = format!("{}.{}", js.prefix, request.path);
        let bytes = js.session.request(&subject, request.body.as_bytes(), js.timeout).await?;
        let answer = subjects(&bytes)?;
        if let Some(error) = answer.error {
            return Err(if error.code == 404 {
                missing(&source.stream)
            } else {
                Problem::transient(Reason::NatsError, error.description)
            });
        }
        retention = answer.config.retention;
        let state = answer.state.unwrap_or_default();
        removed = state.last_seq.saturating_sub(state.messages);
        let page = state.subjects.unwrap_or_default();
        messages = page
            .values()
            .fold(messages, |sum, count| sum.saturating_add(i64::try_from(*count).unwrap_or(i64::MAX)));
        offset += u64::try_from(page.len()).unwrap_or(u64::MAX);
        if page.is_empty() || offset >= answer.total {
            break;
        }
    }
    Ok((messages, removed, retention))
}

fn subjects(answer: &[u8]) -> Result<Subjects, Problem> {
    document::parse(answer)
        .map_err(|_| Problem::transient(Reason::NatsError, "the reply is not a valid JetStream API response"))
}

fn missing(stream: &str) -> Problem {
    Problem::transient(Reason::SourceMissing, format!("stream {stream} not found"))
}

/// The parts of an answer about a stream that say how many messages each subject has.
#[derive(Deserialize)]
struct Subjects {
    #[serde(default)]
    error: Option<api::ApiError>,
    #[serde(default)]
    config: Retained,
    #[serde(default)]
    state: Option<SubjectCounts>,
    #[serde(default)]
    total: u64,
}

#[derive(Default, Deserialize)]
struct Retained {
    #[serde(default)]
    retention: Retention,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SubjectCounts {
    messages: u64,
    last_seq: u64,
    subjects: Option<BTreeMap<String, u64>>,
}

/// The statistics of a service, by instance.
async fn instances(session: &Session, source: &ServiceSource) -> Result<Counts, Problem> {
    let subject = format!("$SRV.STATS.{}", source.name);
    let answers = match session.gather(&subject, b"", GATHER_WINDOW).await {
        Err(crate::nats::client::Error::NoResponders(_)) => Vec::new(),
        answers => answers?,
    };
    let mut instances = Counts::new();
    for answer in answers {
        // One invalid reply must not hide the other instances.
        let Ok(stats) = stats(&answer) else { continue };
        let wanted =
            |endpoint: &&Endpoint| source.endpoint.as_ref().is_none_or(|name| endpoint.name == *name);
        let counts = stats.endpoints.iter().filter(wanted).fold((0_i64, 0_i64), |sum, endpoint| {
            (sum.0.saturating_add(endpoint.num_requests), sum.1.saturating_add(endpoint.processing_time))
        });
        if stats.name == source.name && !stats.id.is_empty() {
            instances.insert(stats.id, counts);
        }
    }
    if instances.is_empty() && source.activation.is_none() {
        let text = format!("no instance of service {} answers", source.name);
        return Err(Problem::transient(Reason::SourceMissing, text));
    }
    Ok(instances)
}

fn stats(answer: &[u8]) -> Result<Stats, serde_json::Error> {
    document::parse(answer)
}

/// One instance's reply to a statistics request.
#[derive(Deserialize)]
struct Stats {
    #[serde(default)]
    name: String,
    #[serde(default)]
    id: String,
    #[serde(default)]
    endpoints: Vec<Endpoint>,
}

#[derive(Deserialize)]
struct Endpoint {
    #[serde(default)]
    name: String,
    #[serde(default)]
    num_requests: i64,
    #[serde(default)]
    processing_time: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_that_are_nested_too_deep_are_none() {
        // The object around the field is a level, too.
        let answer = |depth: usize| format!(r#"{{"x":{}{}}}"#, "[".repeat(depth - 1), "]".repeat(depth - 1));
        let (most, more) = (answer(document::DEPTH_MAX), answer(document::DEPTH_MAX + 1));
        assert!(subjects(most.as_bytes()).is_ok() && stats(most.as_bytes()).is_ok());
        assert!(subjects(more.as_bytes()).is_err() && stats(more.as_bytes()).is_err());
    }
}
