//! Detects dead-letter cycles across an account's consumers, mirrors, sources and republishing.
//!
//! Detection also considers validated changes that have not committed yet. Of two changes that form a cycle
//! together, the second is refused.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::{Republish, StreamConfig, StreamSource};
use subject::transform::Transform;

use crate::directory::{AccountEntry, PendingChange, PendingChanges, StreamEntry, dead_letter_subject};

/// Locations visited per search. Longer cycles are not detected.
const LOCATIONS_MAX: usize = 4_096;

/// A stream and a message's subject in it. The subject is `None` if a transform may have changed it.
type Location = (Box<str>, Option<Box<str>>);

/// Keeps a change in the pending list until it is dropped.
#[derive(Debug)]
pub(crate) struct PendingGuard {
    account: Arc<AccountEntry>,
    number: u64,
}

impl PendingGuard {
    fn new(account: &Arc<AccountEntry>, changes: &mut PendingChanges, change: PendingChange) -> Self {
        let number = changes.next;
        changes.next += 1;
        changes.changes.push((number, change));
        Self { account: Arc::clone(account), number }
    }
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        self.account.pending.lock().changes.retain(|(number, _)| *number != self.number);
    }
}

/// An existing or pending stream. A pending one has no entry.
#[derive(Clone)]
struct Vertex {
    entry: Option<Arc<StreamEntry>>,
    config: Arc<StreamConfig>,
    /// Its pending consumers.
    pending: Vec<(Box<str>, Arc<ConsumerConfig>)>,
}

impl Vertex {
    /// Consumers with a dead-letter subject.
    fn writers(&self) -> Vec<(Box<str>, Arc<ConsumerConfig>)> {
        let mut writers = self.pending.clone();
        if let Some(entry) = &self.entry {
            let consumers = entry.consumers.read();
            let present = consumers.iter().filter(|(_, known)| dead_letter_subject(&known.config).is_some());
            writers.extend(present.map(|(name, known)| (name.clone(), Arc::clone(&known.config))));
        }
        writers
    }
}

/// All streams of an account.
#[derive(Clone)]
struct Graph(Vec<Vertex>);

/// Refuses a consumer whose dead letters would return to it.
pub(crate) fn check_consumer(
    account: &Arc<AccountEntry>,
    stream: &str,
    config: &ConsumerConfig,
) -> Result<Option<PendingGuard>, ApiError> {
    let Some(letters) = dead_letter_subject(config) else { return Ok(None) };
    let mut changes = account.pending.lock();
    let arrives = |location: &Location| *location.0 == *stream && wants(config, location.1.as_deref());
    let name = config.effective_name();
    if Graph::of(account, &changes).follow(letters, Some((stream, name)), arrives) {
        return Err(ErrorCode::CONSUMER_DEAD_LETTER_CYCLE.into());
    }
    let change = PendingChange::Consumer {
        stream: stream.into(),
        name: name.into(),
        config: Arc::new(config.clone()),
    };
    Ok(Some(PendingGuard::new(account, &mut changes, change)))
}

/// Refuses a stream configuration that would complete a cycle.
pub(crate) fn check_stream(
    account: &Arc<AccountEntry>,
    config: &StreamConfig,
) -> Result<PendingGuard, ApiError> {
    let mut changes = account.pending.lock();
    if creates_cycle(account, &changes, config) {
        return Err(ErrorCode::CONSUMER_DEAD_LETTER_CYCLE.into());
    }
    Ok(PendingGuard::new(account, &mut changes, PendingChange::Stream(Arc::new(config.clone()))))
}

/// Refuses a restored stream that completes a cycle, by itself or through its consumers.
pub(crate) fn check_restored(
    account: &Arc<AccountEntry>,
    stream: &StreamConfig,
    consumers: &[Arc<ConsumerConfig>],
) -> Result<Vec<PendingGuard>, ApiError> {
    let mut guards = vec![check_stream(account, stream)?];
    for consumer in consumers {
        guards.extend(check_consumer(account, &stream.name, consumer)?);
    }
    Ok(guards)
}

fn creates_cycle(account: &AccountEntry, changes: &PendingChanges, config: &StreamConfig) -> bool {
    let known = account.stream(config.name.as_bytes());
    if known.is_some_and(|stream| forwards_alike(&stream.config(), config)) {
        return false;
    }
    let pending = |(_, change): &(u64, PendingChange)| matches!(change, PendingChange::Consumer { .. });
    if !account.has_dead_letter_writers() && !changes.changes.iter().any(pending) {
        return false;
    }
    let mut letters: BTreeSet<Box<str>> = BTreeSet::new();
    for stream in account.streams.read().values() {
        letters.extend(
            stream
                .consumers
                .read()
                .values()
                .filter_map(|known| dead_letter_subject(&known.config).map(Box::from)),
        );
    }
    for (_, change) in &changes.changes {
        if let PendingChange::Consumer { config, .. } = change {
            letters.extend(dead_letter_subject(config).map(Box::from));
        }
    }
    let before = Graph::of(account, changes);
    let after = before.with(config);
    let feeding = after.feeding(&config.name);
    let passes_here = |letters: &str| after.storing(letters).any(|location| feeding.contains(&location.0));
    letters
        .iter()
        .any(|letters| passes_here(letters) && after.has_cycle(letters) && !before.has_cycle(letters))
}

/// Whether both configurations receive and forward the same messages.
fn forwards_alike(one: &StreamConfig, other: &StreamConfig) -> bool {
    let relevant = |config: &StreamConfig| {
        let StreamConfig { subjects, subject_transform, mirror, sources, republish, .. } = config;
        (subjects.clone(), subject_transform.clone(), mirror.clone(), sources.clone(), republish.clone())
    };
    relevant(one) == relevant(other)
}

/// Whether the consumer's filters match the subject.
fn wants(config: &ConsumerConfig, subject: Option<&str>) -> bool {
    let filters = config.filters();
    filters.is_empty() || filters.iter().any(|filter| matches(subject, filter))
}

fn matches(subject: Option<&str>, pattern: &str) -> bool {
    subject.is_none_or(|subject| subject::matches(subject.as_bytes(), pattern.as_bytes()))
}

impl Graph {
    /// The existing streams with the pending changes applied.
    fn of(account: &AccountEntry, changes: &PendingChanges) -> Self {
        let known = account.sorted().into_iter().map(|entry| {
            let config = entry.config();
            Vertex { entry: Some(entry), config, pending: Vec::new() }
        });
        let mut streams = Self(known.collect());
        for (_, change) in &changes.changes {
            match change {
                PendingChange::Stream(config) => streams.put(config),
                PendingChange::Consumer { stream, name, config } => {
                    let known = streams.0.iter_mut().find(|known| *known.config.name == **stream);
                    if let Some(known) = known {
                        known.pending.push((name.clone(), Arc::clone(config)));
                    }
                }
            }
        }
        streams
    }

    fn put(&mut self, config: &Arc<StreamConfig>) {
        let config = Arc::clone(config);
        match self.0.iter_mut().find(|known| known.config.name == config.name) {
            Some(known) => known.config = config,
            None => self.0.push(Vertex { entry: None, config, pending: Vec::new() }),
        }
    }

    /// A copy with this stream added or updated.
    fn with(&self, config: &StreamConfig) -> Self {
        let mut streams = self.clone();
        streams.put(&Arc::new(config.clone()));
        streams
    }

    /// Whether dead letters on this subject reach a consumer that sends to the same subject.
    fn has_cycle(&self, letters: &str) -> bool {
        self.follow(letters, None, |(name, subject)| {
            let here = self.0.iter().filter(|known| *known.config.name == **name);
            let mut writers = here.flat_map(Vertex::writers);
            writers.any(|(_, known)| {
                dead_letter_subject(&known) == Some(letters) && wants(&known, subject.as_deref())
            })
        })
    }

    /// Whether dead letters reach a location that `arrives` accepts. The consumer `except` forwards nothing.
    fn follow(
        &self,
        letters: &str,
        except: Option<(&str, &str)>,
        arrives: impl Fn(&Location) -> bool,
    ) -> bool {
        let mut seen = BTreeSet::new();
        let mut next: VecDeque<Location> = self.storing(letters).collect();
        while let Some(location) = next.pop_front() {
            if arrives(&location) {
                return true;
            }
            if seen.len() < LOCATIONS_MAX && !seen.contains(&location) {
                next.extend(self.next_hops(&location, except));
                seen.insert(location);
            }
        }
        false
    }

    /// The stream and all streams that feed it through mirrors, sources and republishing.
    fn feeding(&self, name: &str) -> BTreeSet<Box<str>> {
        let mut feeding = BTreeSet::new();
        let mut next = vec![Box::from(name)];
        while let Some(name) = next.pop() {
            if feeding.contains(&name) {
                continue;
            }
            let Some(to) = self.0.iter().find(|known| *known.config.name == *name) else { continue };
            next.extend(
                to.config.sources.iter().chain(&to.config.mirror).map(|source| source.name.as_str().into()),
            );
            let republishing = self.0.iter().filter(|from| {
                from.config.republish.as_ref().is_some_and(|to_where| may_reach(to_where, &to.config))
            });
            next.extend(republishing.map(|from| from.config.name.as_str().into()));
            feeding.insert(name);
        }
        feeding
    }

    /// The locations that store a message with this subject.
    fn storing<'a>(&'a self, subject: &'a str) -> impl Iterator<Item = Location> + 'a {
        let storing = move |config: &StreamConfig| {
            config.subjects.iter().any(|pattern| matches(Some(subject), pattern))
        };
        self.0.iter().map(|known| &*known.config).filter(move |config| storing(config)).map(move |config| {
            let subject = config.subject_transform.is_none().then(|| subject.into());
            (config.name.as_str().into(), subject)
        })
    }

    /// Where a message goes next: as a dead letter, to mirrors and sources, or republished.
    fn next_hops(&self, location: &Location, except: Option<(&str, &str)>) -> Vec<Location> {
        let (name, subject) = (&*location.0, location.1.as_deref());
        let mut locations = Vec::new();
        for known in &self.0 {
            let config = &known.config;
            if config.name == name {
                for (consumer, writer) in known.writers() {
                    let passes_on = Some((name, &*consumer)) != except && wants(&writer, subject);
                    let letters = dead_letter_subject(&writer).filter(|_| passes_on);
                    locations.extend(letters.into_iter().flat_map(|to| self.storing(to)));
                }
                if let Some(republish) = &config.republish {
                    locations.extend(self.republished(republish, subject));
                }
            }
            let taken = config.sources.iter().chain(&config.mirror).find(|source| takes(source, location));
            if let Some(source) = taken {
                let same = source.subject_transforms.is_empty() && config.subject_transform.is_none();
                locations.push((config.name.as_str().into(), location.1.clone().filter(|_| same)));
            }
        }
        locations
    }

    /// The locations that store a republished message.
    fn republished(&self, republish: &Republish, subject: Option<&str>) -> Vec<Location> {
        let Some(subject) = subject else {
            let reached = self.0.iter().filter(|known| may_reach(republish, &known.config));
            return reached.map(|known| (known.config.name.as_str().into(), None)).collect();
        };
        let transform = Transform::new(republish.source.as_bytes(), republish.destination.as_bytes());
        let to = transform.ok().and_then(|transform| transform.apply(subject.as_bytes()));
        let to = to.and_then(|to| String::from_utf8(to).ok());
        to.map(|to| self.storing(&to).collect()).unwrap_or_default()
    }
}

/// Whether the stream may store messages republished by this rule.
fn may_reach(republish: &Republish, config: &StreamConfig) -> bool {
    let pattern = subject::transform::pattern(republish.destination.as_bytes());
    // Mapping functions can produce any number of tokens.
    let function = pattern.windows(2).position(|pair| pair == b"{{");
    let to = match function {
        Some(at) => [&pattern[..at], b">"].concat(),
        None => pattern,
    };
    config.subjects.iter().any(|own| subject::overlaps(own.as_bytes(), &to))
}

/// Whether a mirror or source receives the messages at this location.
fn takes(source: &StreamSource, location: &Location) -> bool {
    source.external.is_none()
        && *source.name == *location.0
        && (source.filter_subject.is_empty() || matches(location.1.as_deref(), &source.filter_subject))
}
