//! The HTTP monitoring endpoints.

mod connection;
mod escape;
mod index;
mod pages;

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use config::options::Options;
use tokio::task::AbortHandle;

use crate::report::Reporter;
use crate::transport::address::{self, BindError};
use crate::transport::tls::{Acceptor, TlsError};

/// Serves monitoring documents over HTTP or HTTPS.
#[derive(Debug)]
pub struct HttpService {
    reporter: Arc<Reporter>,
    tls: ArcSwap<Option<Acceptor>>,
    accept_task: OnceLock<AbortHandle>,
}

impl HttpService {
    /// Loads certificates. Does not listen yet.
    pub fn new(reporter: Arc<Reporter>) -> Result<Self, TlsError> {
        let tls = ArcSwap::from_pointee(Self::prepare(&reporter.bus.options())?);
        Ok(Self { reporter, tls, accept_task: OnceLock::new() })
    }

    /// Opens the monitoring listener, if one is configured.
    pub async fn start(self: &Arc<Self>) -> Result<(), BindError> {
        let options = self.reporter.bus.options();
        let (configured, scheme) = match (&options.monitoring.http, &options.monitoring.https) {
            (Some(address), _) => (address, "http"),
            (None, Some(address)) => (address, "https"),
            (None, None) => return Ok(()),
        };
        let (listener, local) = address::bind(configured).await?;
        tracing::info!("Starting {scheme} monitor on {}", address::with_port(configured, local.port()));
        self.reporter.http_address.get_or_init(|| local);
        let task = tokio::spawn(connection::accept(Arc::clone(self), listener, scheme == "https"));
        self.accept_task.get_or_init(|| task.abort_handle());
        Ok(())
    }

    /// Loads the certificates for HTTPS. It uses the client `tls` block, but never asks for a client
    /// certificate.
    pub fn prepare(options: &Options) -> Result<Option<Acceptor>, TlsError> {
        let (Some(_), Some(tls)) = (&options.monitoring.https, &options.tls) else { return Ok(None) };
        let mut tls = tls.clone();
        tls.verify = false;
        tls.verify_optional = false;
        tls.map = false;
        tls.pinned_certs.clear();
        Acceptor::new(&tls).map(Some)
    }

    /// Activates reloaded certificates for new connections.
    pub fn commit(&self, tls: Option<Acceptor>) {
        self.tls.store(Arc::new(tls));
    }

    /// TLS of the listener, if it serves HTTPS.
    pub fn tls(&self) -> Arc<Option<Acceptor>> {
        self.tls.load_full()
    }

    /// Stops accepting connections.
    pub fn close(&self) {
        if let Some(task) = self.accept_task.get() {
            task.abort();
        }
    }
}
