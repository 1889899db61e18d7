//! Obtains and refreshes the OCSP staple of one certificate.
//!
//! Handshakes never wait for a responder. They use the last verified response until it expires.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use pki::ocsp::{Answer, Freshness, Query, Status};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::files;
use super::responder::{FetchError, Method, RESPONSE_BYTES_MAX, Responders};
use crate::base::clock::unix_seconds;
use crate::transport::tls::{Credential, StapleSource, TlsError, authorities};

/// Time for one request to a responder.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The same for an optional staple, which must not hold up a start or reload.
const TIMEOUT_OPTIONAL: Duration = Duration::from_secs(5);

/// Bounds of the time between refreshes, in seconds.
const REFRESH_MIN: i64 = 1;
const REFRESH_MAX: i64 = 24 * 3600;

/// Time between attempts while there is no current staple.
const RETRY_EXPIRED: Duration = Duration::from_secs(5);

/// Time between refreshes of a response without `nextUpdate`. Route peers accept one for an hour.
const REFRESH_UNDATED: Duration = Duration::from_secs(30 * 60);

/// A certificate that needs a staple has none.
#[derive(Debug, thiserror::Error)]
#[error("bad OCSP status update for certificate at '{file}': {problem}")]
pub struct StapleError {
    file: String,
    problem: Problem,
}

#[derive(Debug, thiserror::Error)]
enum Problem {
    #[error(transparent)]
    Authorities(#[from] TlsError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error(transparent)]
    Invalid(#[from] pki::ocsp::Error),
    #[error(
        "the OCSP response is expired or not valid yet: check the clocks of the server and the responder"
    )]
    NotCurrent,
    #[error("the status is {0}: replace the certificate")]
    Status(Status),
}

/// The options that affect a staple.
pub(super) struct Settings<'a> {
    pub(super) urls: &'a [String],
    pub(super) clock_skew: Duration,
    pub(super) store_dir: Option<&'a str>,
    pub(super) ca_file: Option<&'a str>,
    /// Whether the start and handshakes fail without a current staple.
    pub(super) is_required: bool,
    /// If set, a status other than good fails the start, and later notifies this.
    pub(super) stop: Option<Arc<Notify>>,
}

#[derive(Debug, Clone)]
struct Staple {
    der: Bytes,
    answer: Answer,
}

impl Staple {
    fn is_expired(&self) -> bool {
        self.answer.next_update.is_some_and(|end| end <= unix_seconds())
    }

    /// Half of the remaining lifetime, so that attempts become more frequent while a responder is down.
    fn refresh_delay(&self) -> Duration {
        match self.answer.next_update {
            None => REFRESH_UNDATED,
            Some(_) if self.is_expired() => RETRY_EXPIRED,
            Some(end) => Duration::from_secs(
                ((end - unix_seconds()) / 2).clamp(REFRESH_MIN, REFRESH_MAX).cast_unsigned(),
            ),
        }
    }
}

/// The current staple of a certificate. Dropping it ends the refresh task.
#[derive(Debug)]
pub(super) struct Stapler {
    source: Arc<Source>,
    staple: Arc<Mutex<Option<Staple>>>,
    is_required: bool,
    task: AbortHandle,
}

impl Stapler {
    /// Takes the first staple from disk or else from a responder. If those fail, the staple of `previous` is used.
    pub(super) async fn start(
        credential: &Credential,
        settings: Settings<'_>,
        previous: Option<&Self>,
    ) -> Result<Arc<Self>, StapleError> {
        let failed = |problem| StapleError { file: credential.file.clone(), problem };
        let source = Arc::new(Source::new(credential, &settings).map_err(failed)?);
        let first = match source.first(previous.and_then(|previous| previous.staple.lock().clone())).await {
            Ok(first) if settings.stop.is_some() && first.answer.status != Status::Good => {
                return Err(failed(Problem::Status(first.answer.status)));
            }
            Ok(first) => {
                source.log("Found", &first);
                Some(first)
            }
            Err(problem) if settings.is_required => return Err(failed(problem)),
            Err(problem) => {
                tracing::warn!("Continuing without a staple: {}", failed(problem));
                None
            }
        };
        let staple = Arc::new(Mutex::new(first));
        let task = tokio::spawn(refresh(Arc::clone(&source), Arc::clone(&staple), settings.stop));
        Ok(Arc::new(Self { source, staple, is_required: settings.is_required, task: task.abort_handle() }))
    }

    pub(super) fn is_for(&self, credential: &Credential) -> bool {
        self.source.query.certificate().as_ref() == credential.leaf()
    }
}

impl StapleSource for Stapler {
    fn current(&self) -> Option<Vec<u8>> {
        self.staple.lock().as_ref().filter(|staple| !staple.is_expired()).map(|staple| staple.der.to_vec())
    }

    fn is_required(&self) -> bool {
        self.is_required
    }
}

impl Drop for Stapler {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn refresh(source: Arc<Source>, staple: Arc<Mutex<Option<Staple>>>, stop: Option<Arc<Notify>>) {
    loop {
        let delay = staple.lock().as_ref().map_or(RETRY_EXPIRED, Staple::refresh_delay);
        tokio::time::sleep(delay).await;
        match source.fetch().await {
            Ok(new) => {
                *staple.lock() = Some(new.clone());
                source.log("Received", &new);
                if let Some(stop) = stop.as_ref().filter(|_| new.answer.status != Status::Good) {
                    return stop.notify_one();
                }
            }
            Err(problem) => {
                let is_missing = staple.lock().as_ref().is_none_or(Staple::is_expired);
                let effect = if is_missing { "; there is no current staple" } else { "" };
                tracing::error!(
                    "Bad OCSP status update for certificate '{}': {problem}{effect}",
                    source.file
                );
            }
        }
    }
}

/// Where the responses for a certificate come from.
#[derive(Debug)]
struct Source {
    file: String,
    query: Query,
    responders: Responders,
    clock_skew: Duration,
    /// The stored response, named as by nats-server.
    path: Option<PathBuf>,
}

impl Source {
    fn new(credential: &Credential, settings: &Settings<'_>) -> Result<Self, Problem> {
        let leaf = credential.leaf();
        let query = match Query::with_issuer_among(leaf, credential.issuers()) {
            Err(pki::ocsp::Error::NoIssuer) => {
                Query::with_issuer_among(leaf, &authorities(settings.ca_file)?)
            }
            query => query,
        }?;
        if settings.urls.is_empty() && query.responders().is_empty() {
            return Err(FetchError::NoResponder.into());
        }
        let timeout = if settings.is_required { TIMEOUT } else { TIMEOUT_OPTIONAL };
        let name = data_encoding::HEXLOWER.encode(&Sha256::digest(leaf));
        Ok(Self {
            file: credential.file.clone(),
            query,
            responders: Responders::new(settings.urls, Method::Post, timeout),
            clock_skew: settings.clock_skew,
            path: settings.store_dir.map(|directory| Path::new(directory).join("ocsp").join(name)),
        })
    }

    async fn first(&self, previous: Option<Staple>) -> Result<Staple, Problem> {
        // A response without `nextUpdate` may be of any age, so it is only a fallback.
        let stored = match self.stored().await {
            Some(stored) if stored.answer.next_update.is_some() => return Ok(stored),
            stored => stored,
        };
        self.fetch().await.or_else(|problem| {
            let Some(fallback) = previous.filter(|previous| !previous.is_expired()).or(stored) else {
                return Err(problem);
            };
            tracing::warn!("Keeping the OCSP status of certificate '{}': {problem}", self.file);
            Ok(fallback)
        })
    }

    /// The stored response. One that is missing, damaged or expired is fetched again.
    async fn stored(&self) -> Option<Staple> {
        self.verify(files::read(self.path.as_ref()?, RESPONSE_BYTES_MAX).await.ok()?.into()).ok()
    }

    async fn fetch(&self) -> Result<Staple, Problem> {
        let staple = self.verify(self.responders.fetch(&self.query).await?)?;
        if let Some(path) = &self.path
            && let Err(error) = files::write(path, &staple.der).await
        {
            tracing::warn!("Cannot store the OCSP status in {}: {error}", path.display());
        }
        Ok(staple)
    }

    fn verify(&self, der: Bytes) -> Result<Staple, Problem> {
        let now = unix_seconds();
        let staple = Staple { answer: self.query.verify(&der, now)?, der };
        let freshness = Freshness { clock_skew: self.clock_skew, default_lifetime: Duration::MAX };
        if staple.answer.is_current(now, freshness) && !staple.is_expired() {
            Ok(staple)
        } else {
            Err(Problem::NotCurrent)
        }
    }

    fn log(&self, verb: &str, staple: &Staple) {
        let (file, status, delay) = (&self.file, staple.answer.status, staple.refresh_delay().as_secs());
        if status == Status::Good {
            tracing::info!(
                "{verb} OCSP status for certificate at '{file}': good, checking again in {delay}s"
            );
        } else {
            tracing::error!("{verb} OCSP status for certificate at '{file}': {status}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_staple_expires_at_the_start_of_its_last_second() {
        let ending_in = |seconds| {
            let now = unix_seconds();
            let answer = Answer { status: Status::Good, this_update: now, next_update: Some(now + seconds) };
            Staple { der: Bytes::new(), answer }
        };
        assert!(ending_in(0).is_expired());
        assert!(!ending_in(3600).is_expired());
    }
}
