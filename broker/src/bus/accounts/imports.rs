//! Links imports to exports.
//!
//! A change examines only the changed accounts and their importers. A link whose import and export are
//! unchanged stays in place, so that no message is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use config::options::{Export, ExportKind, Import, ImportKind, Latency, ResponseType};
use hashbrown::HashMap;
use routing::imports::{Request, Response, ServiceImport, StreamImport};

use super::{AccountSpec, Entry, cycles};
use crate::bus::{self, Account, Sink, Subscription, latency};

/// The reason why an import is not active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The exporter is not loaded yet, is deleted, or exports nothing.
    #[error("the exporting account is unknown or has no exports")]
    NoAccount,
    /// One of the two accounts is outside its period of validity.
    #[error("the importing or the exporting account has expired")]
    Expired,
    /// No export covers the subject.
    #[error("the account does not export the subject")]
    NoExport,
    /// The export has `account_token_position`.
    #[error("the subject must name the importing account at the export's account_token_position")]
    TokenPosition,
    /// The export is private.
    #[error("the activation token is missing, expired, revoked or signed by a key that may not sign it")]
    Activation,
    /// The subjects cannot be mapped onto each other.
    #[error("the subject or the local subject is invalid")]
    Subject,
    /// Messages would return to this import.
    #[error("import forms a cycle")]
    Cycle,
}

/// The active imports of all accounts.
#[derive(Debug, Default)]
pub(super) struct Imports {
    /// Accounts with imports or exports.
    nodes: HashMap<Box<str>, Node>,
    /// For each account name, the accounts that have an import from it.
    importers: HashMap<Box<str>, BTreeSet<Box<str>>>,
    /// Accounts with an import that closes a cycle. A change anywhere on the cycle can break it.
    cyclic: BTreeSet<Box<str>>,
    hasher: RandomState,
    /// The domain of this server's JetStream.
    pub(super) domain: Option<String>,
}

#[derive(Debug)]
struct Node {
    entry: Entry,
    /// By [`Imports::key`].
    links: BTreeMap<u64, Link>,
    errors: BTreeMap<usize, ImportError>,
}

#[derive(Debug)]
struct Link {
    terms: Terms,
    active: Active,
}

/// Everything that a link is built from.
#[derive(Debug, PartialEq)]
struct Terms {
    import: Import,
    /// A second local subject of a service.
    alias: Option<String>,
    /// Identifies the export.
    export: u64,
    kind: ExportKind,
    latency: Option<Latency>,
    allow_trace: bool,
}

#[derive(Debug)]
enum Active {
    Stream(Arc<StreamImport<Sink>>),
    Service(Vec<Arc<Subscription>>),
}

impl Imports {
    /// Applies new specs. `None` removes an account. `now` is in Unix seconds.
    pub(super) fn update<'a>(
        &mut self,
        changes: impl Iterator<Item = (&'a Arc<Account>, &'a Option<Arc<AccountSpec>>)>,
        now: i64,
    ) {
        let mut stale = std::mem::take(&mut self.cyclic);
        for (account, spec) in changes {
            let name = account.name();
            self.set_node(account, spec.as_ref());
            stale.extend(self.importers.get(name).into_iter().flatten().cloned());
            if self.nodes.contains_key(name) {
                stale.insert(name.into());
            }
        }
        // All outdated links go first, so that the search for cycles does not follow them.
        let missing: Vec<_> = stale.iter().map(|name| self.unlink_outdated(name, now)).collect();
        for (name, missing) in stale.iter().zip(missing) {
            self.link_missing(name, missing);
        }
    }

    pub(super) fn has_importers(&self, name: &str) -> bool {
        self.importers.contains_key(name)
    }

    pub(super) fn errors(&self, name: &str) -> BTreeMap<usize, ImportError> {
        self.nodes.get(name).map(|node| node.errors.clone()).unwrap_or_default()
    }

    fn set_node(&mut self, account: &Arc<Account>, spec: Option<&Arc<AccountSpec>>) {
        let name = account.name();
        let old = self.nodes.remove(name);
        for import in old.iter().flat_map(|old| &old.entry.spec.imports) {
            if let Some(importers) = self.importers.get_mut(import.account.as_str())
                && importers.remove(name)
                && importers.is_empty()
            {
                self.importers.remove(import.account.as_str());
            }
        }
        let (links, errors) = old.map(|old| (old.links, old.errors)).unwrap_or_default();
        let Some(spec) = spec.filter(|spec| !spec.imports.is_empty() || !spec.exports.is_empty()) else {
            links.values().for_each(|link| link.active.unsubscribe(account));
            return account.set_streams(Vec::new());
        };
        for import in &spec.imports {
            self.importers.entry(import.account.as_str().into()).or_default().insert(name.into());
        }
        let entry = Entry { account: Arc::clone(account), spec: Arc::clone(spec) };
        self.nodes.insert(name.into(), Node { entry, links, errors });
    }

    /// Identifies an import within its account. The hash has a random key, so collisions cannot be chosen.
    fn key(&self, import: &Import) -> u64 {
        self.hasher.hash_one((
            import.kind == ImportKind::Stream,
            &import.account,
            &import.subject,
            &import.local,
        ))
    }

    /// Removes the account's links that are no longer right, and returns the links that it lacks.
    fn unlink_outdated(&mut self, name: &str, now: i64) -> Missing {
        let mut missing = Missing::default();
        let Some(Node { entry, .. }) = self.nodes.get(name) else { return missing };
        let mut wanted = HashMap::new();
        for (index, import) in entry.spec.imports.iter().enumerate() {
            match self.terms(entry, index, now) {
                Ok(terms) => drop(wanted.entry(self.key(import)).or_insert((index, terms))),
                Err(error) => drop(missing.errors.insert(index, error)),
            }
        }
        let Some(Node { entry, links, .. }) = self.nodes.get_mut(name) else { return missing };
        links.retain(|key, link| {
            let stays = wanted.get(key).is_some_and(|(_, terms)| *terms == link.terms);
            if stays {
                wanted.remove(key);
            } else {
                link.active.unsubscribe(&entry.account);
                missing.streams_changed |= matches!(link.active, Active::Stream(_));
            }
            stays
        });
        missing.links = wanted.into_values().collect();
        missing
    }

    fn link_missing(&mut self, name: &str, missing: Missing) {
        let Missing { links, mut errors, mut streams_changed } = missing;
        for (index, terms) in links {
            match self.activate(name, &terms) {
                Ok(active) => {
                    streams_changed |= matches!(active, Active::Stream(_));
                    let key = self.key(&terms.import);
                    if let Some(node) = self.nodes.get_mut(name) {
                        node.links.insert(key, Link { terms, active });
                    }
                }
                Err(error) => drop(errors.insert(index, error)),
            }
        }
        let Some(node) = self.nodes.get_mut(name) else { return };
        if errors.values().any(|error| *error == ImportError::Cycle) {
            self.cyclic.insert(name.into());
        }
        if streams_changed {
            let streams = node.links.values().filter_map(|link| match &link.active {
                Active::Stream(stream) => Some(Arc::clone(stream)),
                Active::Service(_) => None,
            });
            node.entry.account.set_streams(streams.collect());
        }
        // An unknown exporter is normal while it loads, and the resolver logs its own failures.
        for (index, error) in errors.iter().filter(|(_, error)| **error != ImportError::NoAccount) {
            if node.errors.get(index) != Some(error) {
                let Import { subject, account, .. } = &node.entry.spec.imports[*index];
                tracing::warn!("Account {name}: import of {subject:?} from {account:?} is inactive: {error}");
            }
        }
        node.errors = errors;
    }

    /// Finds the export that allows an import.
    fn terms(&self, importer: &Entry, index: usize, now: i64) -> Result<Terms, ImportError> {
        let import = &importer.spec.imports[index];
        let exporter = &self.nodes.get(import.account.as_str()).ok_or(ImportError::NoAccount)?.entry.spec;
        if !importer.spec.is_valid(now) || !exporter.is_valid(now) {
            return Err(ImportError::Expired);
        }
        let mut error = ImportError::NoExport;
        for position in covering(exporter, import) {
            match authorize((importer, index), (exporter, position), now) {
                Ok(()) => {
                    let Export { kind, subject, latency, allow_trace, .. } = &exporter.exports[position];
                    return Ok(Terms {
                        import: import.clone(),
                        alias: self.domain.as_ref().and_then(|own| importer.spec.in_domain(import, own)),
                        export: self.hasher.hash_one((&import.account, subject)),
                        kind: *kind,
                        latency: latency.clone(),
                        allow_trace: *allow_trace,
                    });
                }
                Err(refusal) => error = refusal,
            }
        }
        Err(error)
    }

    fn activate(&self, name: &str, terms: &Terms) -> Result<Active, ImportError> {
        let import = &terms.import;
        let entry = |name: &str| self.nodes.get(name).map(|node| &node.entry).ok_or(ImportError::NoAccount);
        let (importer, exporter) = (entry(name)?, entry(&import.account)?);
        let imports_of = |name: &str| {
            let links = self.nodes.get(name).into_iter().flat_map(|node| node.links.values());
            links.map(|link| &link.terms.import)
        };
        // The configuration's imports were checked when it was read.
        if importer.spec.jwt.is_some() && cycles::closes_cycle(name, import, imports_of) {
            return Err(ImportError::Cycle);
        }
        Active::new(&importer.account, &exporter.account, terms).ok_or(ImportError::Subject)
    }
}

/// The state of one account between the two passes of an update.
#[derive(Default)]
struct Missing {
    /// By position in the spec.
    links: BTreeMap<usize, Terms>,
    errors: BTreeMap<usize, ImportError>,
    streams_changed: bool,
}

impl Active {
    /// `None` if the subjects are invalid. A service is subscribed; a stream still needs `set_streams`.
    fn new(importer: &Arc<Account>, exporter: &Arc<Account>, terms: &Terms) -> Option<Self> {
        let (subject, local) = (terms.import.subject.as_bytes(), terms.import.local.as_bytes());
        let local_pattern = subject::transform::pattern(local);
        if !subject::is_valid(subject) || !subject::is_valid(&local_pattern) {
            return None;
        }
        let ExportKind::Service { response, threshold } = terms.kind else {
            let stream = StreamImport::new((importer, exporter), subject, local, Sink::Import).ok()?;
            let stream = stream.with_allow_trace(terms.import.allow_trace).with_share(terms.import.share);
            return Some(Self::Stream(Arc::new(stream)));
        };
        let subscribe = |local: &[u8]| {
            let request = Request {
                importer,
                exporter,
                subject,
                local,
                export: terms.export,
                response: if response == ResponseType::Singleton { Response::Single } else { Response::Many },
                threshold,
                share: terms.import.share,
            };
            let service = ServiceImport::new(&request, Sink::Import, rand::random()).ok()?;
            let service =
                service.with_tracking(terms.allow_trace, terms.latency.as_ref().map(latency::lower));
            let subscription = Arc::new(service_subscription(service));
            importer.interest.insert(importer.name(), &subscription).ok()?;
            Some(subscription)
        };
        let mut subscriptions = vec![subscribe(local)?];
        subscriptions.extend(terms.alias.as_ref().and_then(|alias| subscribe(alias.as_bytes())));
        Some(Self::Service(subscriptions))
    }

    fn unsubscribe(&self, importer: &Account) {
        if let Self::Service(subscriptions) = self {
            for subscription in subscriptions {
                importer.interest.remove(importer.name(), subscription);
            }
        }
    }
}

/// Positions of the exports that cover an import: an exact match first, then the others in order.
fn covering(exporter: &AccountSpec, import: &Import) -> Vec<usize> {
    let mut found = Vec::new();
    if let Some(subjects) = &exporter.export_subjects {
        subjects.any_superset(import.subject.as_bytes(), |position| {
            let export = &exporter.exports[position];
            if (export.kind == ExportKind::Stream) == (import.kind == ImportKind::Stream)
                && subject::is_subset(import.subject.as_bytes(), export.subject.as_bytes())
            {
                found.push(position);
            }
            false
        });
    }
    found.sort_by_key(|position| (exporter.exports[*position].subject != import.subject, *position));
    found
}

/// Checks a private export. Validation of the importer's claims has already tied each activation token to
/// its importer, exporter and subject, and has checked configured imports in full.
fn authorize(
    (importer, index): (&Entry, usize),
    (exporter, position): (&AccountSpec, usize),
    now: i64,
) -> Result<(), ImportError> {
    let (importer_jwt, exporter_jwt) = match (&importer.spec.jwt, &exporter.jwt) {
        (None, None) => return Ok(()),
        (Some(importer), Some(exporter)) => (importer, exporter),
        _ => return Err(ImportError::NoExport),
    };
    let name = importer.account.name();
    if let Some(token) = exporter.exports[position].account_token_position {
        let is_named = importer.spec.imports[index].subject.split('.').nth(token as usize - 1) == Some(name);
        return if is_named { Ok(()) } else { Err(ImportError::TokenPosition) };
    }
    let export = &exporter_jwt.claims.nats.exports[position];
    let is_activated = importer_jwt.activations[index].as_ref().is_some_and(|activation| {
        exporter_jwt.claims.signed_activation(activation)
            && (activation.issuer != exporter_jwt.claims.subject
                || !exporter_jwt.has_strict_operator.load(Relaxed))
            && activation.validate_time(now).is_ok()
            && !export.revocations.is_revoked(name, activation.issued_at)
    });
    if is_activated || !export.token_req { Ok(()) } else { Err(ImportError::Activation) }
}

pub(super) fn service_subscription(service: ServiceImport<Sink>) -> Subscription {
    let local: Box<[u8]> = service.local().into();
    Subscription::service(Sink::Import(Arc::new(bus::Import::Service(service))), &local)
}
