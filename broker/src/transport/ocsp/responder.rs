//! Requests to OCSP responders over HTTP (RFC 6960, appendix A).

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use pki::ocsp::Query;
use tokio::sync::OnceCell;

use crate::transport::http_client::{HttpClient, HttpError, Limits, Response, redact};

/// Limit of a response. TLS 1.3 cannot staple much more than this.
pub(super) const RESPONSE_BYTES_MAX: usize = 60 * 1024;
/// Statuses of an overloaded responder, which a second request with the other method would only burden.
const OVERLOADED: [u16; 2] = [429, 503];

/// No responder returned a response.
#[derive(Debug, thiserror::Error)]
pub(super) enum FetchError {
    /// There is no URL to ask.
    #[error("no available ocsp servers: the certificate names none, so set ocsp.urls")]
    NoResponder,
    /// The request cannot be encoded.
    #[error(transparent)]
    Request(#[from] pki::ocsp::Error),
    /// The failure of the last responder.
    #[error("exhausted ocsp servers: {url}: {source}")]
    Http {
        /// The responder.
        url: String,
        /// The cause.
        source: HttpError,
    },
}

/// The HTTP method to try first. The other is tried if the responder answers with an error status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Responses may come from an HTTP cache.
    Get,
    Post,
}

#[derive(Debug)]
pub(super) struct Responders {
    client: HttpClient,
    method: Method,
    /// If not empty, these replace the responders that a certificate names.
    urls: Vec<String>,
    /// The requests in progress, by certificate.
    flights: Mutex<HashMap<Vec<u8>, Arc<Flight>>>,
}

type Flight = OnceCell<Result<Bytes, Arc<FetchError>>>;

impl Responders {
    pub(super) fn new(urls: &[String], method: Method, timeout: Duration) -> Self {
        let client = HttpClient::with_system_roots(Limits { timeout, body_bytes_max: RESPONSE_BYTES_MAX })
            .with_environment_proxies();
        Self { client, method, urls: urls.to_vec(), flights: Mutex::default() }
    }

    /// Like [`Self::fetch`], but concurrent calls for one certificate share a request. Peers that reconnect together
    /// usually have an intermediate certificate in common.
    pub(super) async fn fetch_shared(&self, query: &Query) -> Result<Bytes, Arc<FetchError>> {
        let certificate = query.certificate().to_vec();
        let flight = Arc::clone(self.flights.lock().entry(certificate.clone()).or_default());
        let share = Share { responders: self, certificate, flight };
        share.flight.get_or_init(async || self.fetch(query).await.map_err(Arc::new)).await.clone()
    }

    /// The unverified response of the first responder that returns one.
    pub(super) async fn fetch(&self, query: &Query) -> Result<Bytes, FetchError> {
        let request = Bytes::from(query.request()?);
        let mut error = FetchError::NoResponder;
        for url in if self.urls.is_empty() { query.responders() } else { &self.urls } {
            let mut response = self.send(url, self.method, &request).await;
            if matches!(response, Err(HttpError::Status(status)) if !OVERLOADED.contains(&status)) {
                let other = if self.method == Method::Get { Method::Post } else { Method::Get };
                response = self.send(url, other, &request).await;
            }
            match response {
                Ok(body) => return Ok(body),
                Err(source) => error = FetchError::Http { url: redact(url), source },
            }
        }
        Err(error)
    }

    async fn send(&self, url: &str, method: Method, request: &Bytes) -> Result<Bytes, HttpError> {
        let response = match method {
            Method::Post => self.client.post(url, "application/ocsp-request", request.clone()).await,
            Method::Get => {
                let encoded = utf8_percent_encode(&STANDARD.encode(request), NON_ALPHANUMERIC).to_string();
                self.client.get(&format!("{}/{encoded}", url.trim_end_matches('/')), None).await
            }
        };
        response.and_then(Response::ok)
    }
}

/// One caller's part in a request. The request is forgotten when it has ended or its last caller has left.
struct Share<'a> {
    responders: &'a Responders,
    certificate: Vec<u8>,
    flight: Arc<Flight>,
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        let mut flights = self.responders.flights.lock();
        // Released under the lock, so that the count is exact.
        let own = std::mem::take(&mut self.flight);
        let is_over = own.initialized() || Arc::strong_count(&own) == 2;
        if is_over && flights.get(&self.certificate).is_some_and(|flight| Arc::ptr_eq(flight, &own)) {
            flights.remove(&self.certificate);
        }
    }
}
