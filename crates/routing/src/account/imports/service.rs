//! Service imports, which forward requests to the exporting account.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{InvalidImport, MakeSink, Renaming, invalid, local_pattern, transform};
use crate::account::{Account, Mapped};
use crate::random::Random;
use crate::trace::Latency;

/// The number of responses that a request may get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Response {
    /// One response.
    Single,
    /// Any number, until one is empty or none has come within the threshold.
    Many,
}

/// The settings of a service import.
#[derive(Debug)]
pub struct Request<'a, S> {
    /// The account that sends requests.
    pub importer: &'a Arc<Account<S>>,
    /// The account that has the service.
    pub exporter: &'a Arc<Account<S>>,
    /// Subject in the exporting account.
    pub subject: &'a [u8],
    /// Subject in the importing account, with placeholders.
    pub local: &'a [u8],
    /// The id of the export. A message crosses each export at most once.
    pub export: u64,
    /// The number of responses that a request may get.
    pub response: Response,
    /// The export's `response_threshold`: how long a reply subject stays valid.
    pub threshold: Duration,
    /// Whether the service gets the requester's details.
    pub share: bool,
}

/// An active service import.
#[derive(Debug)]
pub struct ServiceImport<S> {
    importer: Weak<Account<S>>,
    exporter: Weak<Account<S>>,
    subject: Box<[u8]>,
    local: Box<[u8]>,
    target: Renaming,
    /// The id of the export.
    pub export: u64,
    /// The number of responses that a request may get.
    pub response: Response,
    /// The export's `response_threshold`: how long a reply subject stays valid.
    pub threshold: Duration,
    /// Whether the service gets the requester's details.
    pub share: bool,
    /// Whether message traces continue in the exporting account.
    pub allow_trace: bool,
    /// The export's latency tracking.
    pub latency: Option<Arc<Latency>>,
    pub(super) make: MakeSink<S>,
    pub(super) seed: u64,
}

impl<S: Clone + PartialEq> ServiceImport<S> {
    /// Creates an import. `seed` seeds the reply subjects that are generated for its requests.
    pub fn new(request: &Request<'_, S>, make: MakeSink<S>, seed: u64) -> Result<Self, InvalidImport> {
        let Request { subject, local, .. } = *request;
        let target = match transform(subject, local)? {
            Some(there) => {
                let back = there.reverse().map_err(|error| invalid(subject, local, error))?;
                Renaming::Mapped(Box::new(back))
            }
            None if subject == local => Renaming::Same,
            None => Renaming::Fixed(subject.into()),
        };
        // Only a transform has placeholders, which become wildcards in the subscription.
        let local = if matches!(target, Renaming::Mapped(_)) { local_pattern(local) } else { local.into() };
        Ok(Self {
            importer: Arc::downgrade(request.importer),
            exporter: Arc::downgrade(request.exporter),
            subject: subject.into(),
            local,
            target,
            export: request.export,
            response: request.response,
            threshold: request.threshold,
            share: request.share,
            allow_trace: false,
            latency: None,
            make,
            seed,
        })
    }

    /// Applies the export's `allow_trace` and `latency`.
    #[must_use]
    pub fn with_tracking(self, allow_trace: bool, latency: Option<Latency>) -> Self {
        Self { allow_trace, latency: latency.map(Arc::new), ..self }
    }

    /// The subject pattern of requests in the importing account.
    pub fn local(&self) -> &[u8] {
        &self.local
    }

    /// The subject pattern of requests in the exporting account, before mappings.
    pub fn subject(&self) -> &[u8] {
        &self.subject
    }

    /// Whether subjects are the same in both accounts.
    pub fn keeps_subjects(&self) -> bool {
        matches!(self.target, Renaming::Same)
    }

    /// The importing account, unless it was freed.
    pub fn importer(&self) -> Option<Arc<Account<S>>> {
        self.importer.upgrade()
    }

    /// The exporting account, unless it was freed.
    pub fn exporter(&self) -> Option<Arc<Account<S>>> {
        self.exporter.upgrade()
    }

    /// The subject of a request to `literal` in the exporting account, after that account's mappings. `None` if the
    /// request is dropped.
    pub fn target(&self, exporter: &Account<S>, literal: &[u8], random: &mut Random) -> Option<Vec<u8>> {
        let subject = self.target.apply(literal)?;
        let Some(mappings) = exporter.mappings() else { return Some(subject) };
        match mappings.select(&subject, random) {
            Mapped::Unchanged => Some(subject),
            Mapped::To(mapped) => Some(mapped),
            Mapped::Lost => None,
        }
    }
}
