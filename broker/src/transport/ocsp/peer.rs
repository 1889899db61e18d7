//! Revocation checks of the certificates that clients, leafnodes, hubs and inbound routes present.
//!
//! They run after the TLS handshake and before the first byte of the protocol is read, for resumed sessions too.

use std::sync::Arc;
use std::time::Duration;

use api::event::CertInfo;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use config::options::OcspPeer;
use pki::StapleObserver;
use pki::ocsp::{Answer, Freshness, Query, Status};
use tokio::sync::broadcast;

use super::cache::{Cache, Lookup, fingerprint};
use super::responder::{FetchError, Method, Responders};
use crate::base::clock::unix_seconds;
use crate::transport::tls::{Checking, PeerCheck, Session, TlsError, subject_and_issuer};

/// Time for a request about a route peer.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(2);
/// The same if the peer is admitted without an answer, so that a responder that hangs delays routes only a little.
const ROUTE_TIMEOUT_OPTIONAL: Duration = Duration::from_secs(1);

/// A peer that `ocsp_peer` rejected.
#[derive(Debug)]
pub struct Rejection {
    /// The kind of connection: `Client` or `Leafnode`.
    pub kind: &'static str,
    /// The peer's side of the TLS handshake: `client` or `server`.
    pub side: &'static str,
    /// The peer's certificate.
    pub peer: CertInfo,
    /// The certificate of its chain that failed the check.
    pub link: CertInfo,
    /// The cause, in nats-server's words.
    pub reason: String,
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{source}")]
    Unreachable { source: Arc<FetchError>, was_revoked: bool },
    #[error(transparent)]
    Invalid(#[from] pki::ocsp::Error),
    #[error("the OCSP response is expired or not valid yet")]
    NotCurrent,
    #[error("the OCSP status is {0}")]
    Status(Status),
}

impl Failure {
    fn is_revocation(&self) -> bool {
        matches!(self, Self::Status(Status::Revoked) | Self::Unreachable { was_revoked: true, .. })
    }

    fn reason(&self, subject: &str) -> String {
        match self {
            Self::Unreachable { .. } => "Failed OCSP response fetch".into(),
            Self::Invalid(pki::ocsp::Error::Delegation) => {
                format!("Invalid OCSP response delegation: {subject}")
            }
            Self::Invalid(_) => "Failed OCSP response parse".into(),
            Self::NotCurrent => "OCSP response not in effectivity window".into(),
            Self::Status(status) => format!("Invalid OCSP response status: {status}"),
        }
    }
}

/// Finds the status of a certificate in the cache or at its responders.
#[derive(Debug)]
struct Resolver {
    responders: Responders,
    freshness: Freshness,
    cache: Option<Arc<Cache>>,
}

impl Resolver {
    async fn require_good(&self, query: &Query) -> Result<(), Failure> {
        let status = match self.cache.as_ref().map(|cache| cache.lookup(query, self.freshness)) {
            Some(Lookup::Current(status)) => status,
            lookup => self.fetch(query, lookup == Some(Lookup::WasRevoked)).await?,
        };
        if status == Status::Good { Ok(()) } else { Err(Failure::Status(status)) }
    }

    async fn fetch(&self, query: &Query, was_revoked: bool) -> Result<Status, Failure> {
        let fetched = self.responders.fetch_shared(query).await;
        let der = fetched.map_err(|source| Failure::Unreachable { source, was_revoked })?;
        let now = unix_seconds();
        let answer = query.verify(&der, now)?;
        if !answer.is_current(now, self.freshness) {
            return Err(Failure::NotCurrent);
        }
        if let Some(cache) = &self.cache {
            cache.store(query.certificate(), subject_and_issuer(query.certificate()).0, answer, der);
        }
        Ok(answer.status)
    }
}

/// `ocsp_peer`: checks each certificate below the trusted CA that names a responder.
#[derive(Debug)]
pub(super) struct ChainCheck {
    options: OcspPeer,
    /// The `kind` and `side` of a rejection.
    names: (&'static str, &'static str),
    resolver: Resolver,
    rejections: broadcast::Sender<Arc<Rejection>>,
}

impl ChainCheck {
    pub(super) fn new(
        options: OcspPeer,
        names: (&'static str, &'static str),
        cache: Option<Arc<Cache>>,
        rejections: broadcast::Sender<Arc<Rejection>>,
    ) -> Self {
        let timeout =
            if options.ca_timeout.is_zero() { OcspPeer::default().ca_timeout } else { options.ca_timeout };
        let freshness = Freshness {
            clock_skew: options.allowed_clock_skew,
            default_lifetime: options.ttl_without_next_update,
        };
        let resolver = Resolver { responders: Responders::new(&[], Method::Get, timeout), freshness, cache };
        Self { options, names, resolver, rejections }
    }

    async fn run(&self, session: &Session) -> Result<(), TlsError> {
        let (queries, (kind, side)) = (queries(session)?, self.names);
        for query in queries.iter().filter(|query| !query.responders().is_empty()) {
            let failure = match self.resolver.require_good(query).await {
                Ok(()) => continue,
                Err(Failure::Status(Status::Unknown)) if self.options.unknown_is_good => continue,
                Err(failure) => failure,
            };
            let link = describe(query);
            let problem = format!("certificate {:?}: {failure}", link.subject);
            if let Some(option) = self.tolerating_option(&failure) {
                tracing::warn!("Accepting a {side} because {option} is set: {problem}");
                continue;
            }
            let reason = failure.reason(&link.subject);
            // There is no receiver without a system account.
            let _ = self.rejections.send(Arc::new(Rejection {
                kind,
                side,
                peer: describe(&queries[0]),
                link,
                reason,
            }));
            return Err(TlsError::Ocsp(format!("{side} not OCSP valid: {problem}")));
        }
        Ok(())
    }

    fn tolerating_option(&self, failure: &Failure) -> Option<&'static str> {
        match failure {
            _ if self.options.warn_only => Some("warn_only"),
            Failure::Unreachable { was_revoked: false, .. } if self.options.allow_when_ca_unreachable => {
                Some("allow_when_ca_unreachable")
            }
            _ => None,
        }
    }
}

impl PeerCheck for ChainCheck {
    fn check<'a>(&'a self, session: &'a Session) -> Checking<'a> {
        Box::pin(self.run(session))
    }
}

/// Checks the status of route peers that dial this server.
///
/// nats-server expects them to staple their client certificate, which rustls does not support. The status comes
/// instead from the staple that the peer showed when it was dialled, or else from its responder.
#[derive(Debug)]
pub(super) struct RouteCheck {
    resolver: Resolver,
    /// Whether the status must be good. Otherwise only a known revocation is refused.
    is_required: bool,
}

impl RouteCheck {
    pub(super) fn new(options: &config::options::Ocsp, cache: Arc<Cache>) -> Self {
        let is_required = options.is_configured;
        let freshness = Freshness { clock_skew: options.allowed_clock_skew, ..Freshness::ROUTE };
        let timeout = if is_required { ROUTE_TIMEOUT } else { ROUTE_TIMEOUT_OPTIONAL };
        let responders = Responders::new(&options.urls, Method::Post, timeout);
        Self { resolver: Resolver { responders, freshness, cache: Some(cache) }, is_required }
    }

    async fn run(&self, session: &Session) -> Result<(), TlsError> {
        let queries = if self.is_required { queries(session)? } else { queries(session).unwrap_or_default() };
        let failure = match queries.first() {
            Some(query) => self.resolver.require_good(query).await.err(),
            None => Some(pki::ocsp::Error::NoIssuer.into()),
        };
        let failure = failure.filter(|failure| self.is_required || failure.is_revocation());
        failure.map_or(Ok(()), |failure| Err(TlsError::Ocsp(format!("route peer not OCSP valid: {failure}"))))
    }
}

impl PeerCheck for RouteCheck {
    fn check<'a>(&'a self, session: &'a Session) -> Checking<'a> {
        Box::pin(self.run(session))
    }
}

impl StapleObserver for RouteCheck {
    fn verified(&self, certificate: &[u8], answer: Answer, staple: &[u8]) {
        // A peer may still staple a response from before its revocation.
        if let Some(cache) = self.resolver.cache.as_ref().filter(|cache| !cache.is_revoked(certificate)) {
            cache.store(certificate, String::new(), answer, Bytes::copy_from_slice(staple));
        }
    }
}

fn queries(session: &Session) -> Result<Vec<Query>, TlsError> {
    let chain =
        session.chain().ok_or_else(|| TlsError::Ocsp("no verified certificate chain to check".into()))?;
    chain.queries().map_err(|error| TlsError::Ocsp(error.to_string()))
}

fn describe(query: &Query) -> CertInfo {
    let der = query.certificate();
    let (subject, issuer) = subject_and_issuer(der);
    CertInfo { subject, issuer, fingerprint: fingerprint(der), raw: STANDARD.encode(der) }
}
