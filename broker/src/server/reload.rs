//! Configuration reload in two phases.
//!
//! `prepare` validates the file, rejects changes that need a restart, and loads certificates and the log
//! file, without changing anything. `commit` activates the result and cannot fail.

use std::sync::Arc;

use config::options::{Credentials, Options, Port};
use config::{Change, Diagnostic, ReloadClass};

use super::files::Written;
use super::{Files, ocsp};
use crate::auth::resolver::{self, Resolver};
use crate::base::clock;
use crate::base::logging::{self, LogError};
use crate::bus::info;
use crate::client::{ClientService, ClientTls};
use crate::gateway::{GatewayService, GatewayTls};
use crate::http::HttpService;
use crate::jetstream::Backup;
use crate::leafnode;
use crate::object_storage::OpenError;
use crate::route::{RouteService, RouteTls};
use crate::server::Server;
use crate::transport::ocsp::{Prepared as PreparedOcsp, StapleError};
use crate::transport::tls::{Acceptor, TlsError};

/// A reload failed and changed nothing.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The server was started without a file.
    #[error("can only reload config when a file is provided using -c or --config")]
    NoFile,
    /// The file has errors.
    #[error("{}", lines(.0))]
    Invalid(Vec<Diagnostic>),
    /// A running server cannot change this.
    #[error("{}", refusals(.0))]
    NotSupported(Vec<Change>),
    /// A changed operator JWT is outside its period of validity.
    #[error("{0}")]
    Operator(String),
    /// Certificates do not load.
    #[error("{section}: {source}")]
    Tls {
        /// The block that names them.
        section: &'static str,
        /// The cause.
        source: TlsError,
    },
    /// A certificate has no OCSP staple.
    #[error(transparent)]
    Ocsp(#[from] StapleError),
    /// The backup's files cannot be used.
    #[error(transparent)]
    Backup(#[from] OpenError),
    /// The log file does not open.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The thread that reads the files was lost.
    #[error("reading the files: {0}")]
    Thread(#[from] tokio::task::JoinError),
}

fn lines(diagnostics: &[Diagnostic]) -> String {
    diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

fn refusals(changes: &[Change]) -> String {
    changes.iter().map(Change::refusal).collect::<Vec<_>>().join("; ")
}

/// All that the second pass swaps in.
struct Prepared {
    options: Options,
    digest: Option<String>,
    changes: Vec<Change>,
    /// `None` if nothing changes: an open file that has been moved away stays the one that is written.
    log: Option<logging::Prepared>,
    client_tls: ClientTls,
    monitoring_tls: Option<Acceptor>,
    route_tls: Option<RouteTls>,
    gateway_tls: GatewayTls,
    leafnodes: leafnode::Prepared,
    resolver: resolver::Prepared,
    backup: Backup,
}

/// Reloads the configuration. The outcome is also in the log.
pub async fn reload(server: &Arc<Server>) -> Result<(), ReloadError> {
    let _one_at_a_time = server.reloading.lock().await;
    let prepared = prepare(server).await;
    // A server without a file has no configuration that it could have missed.
    server.reporter.set_reload_failed(prepared.is_err() && server.source.path.is_some());
    match prepared {
        Ok((prepared, ocsp)) => {
            server.reporter.ocsp.commit(ocsp);
            commit(server, prepared).await;
            Ok(())
        }
        Err(error) => {
            tracing::error!("Failed to reload server configuration: {error}");
            Err(error)
        }
    }
}

/// The first pass.
async fn prepare(server: &Arc<Server>) -> Result<(Prepared, PreparedOcsp), ReloadError> {
    let prepared = load(server).await?;
    let Prepared { options, client_tls, monitoring_tls, route_tls, gateway_tls, leafnodes, .. } = &prepared;
    let links = ocsp::LinkTls { routes: route_tls.as_ref(), gateways: gateway_tls, leafnodes };
    let ocsp =
        ocsp::prepare(&server.reporter.ocsp, options, client_tls, monitoring_tls.as_ref(), links).await?;
    Ok((prepared, ocsp))
}

async fn load(server: &Arc<Server>) -> Result<Prepared, ReloadError> {
    let (source, old) = (Arc::clone(server), with_bound_ports(server));
    let backup = server.reporter.jetstream.get().map(|running| running.backup()).unwrap_or_default();
    // Files may be on a slow disk, and connections share this thread.
    tokio::task::spawn_blocking(move || {
        let source = &source.source;
        let Some(path) = &source.path else { return Err(ReloadError::NoFile) };
        let loaded = config::load(&Files, Some(path), &source.overrides).map_err(ReloadError::Invalid)?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        let prepared = check(&old, &backup, loaded.options, loaded.digest)?;
        let new = &prepared.options.logging;
        let log = (old.logging != *new).then(|| logging::prepare(new)).transpose()?;
        Ok(Prepared { log, ..prepared })
    })
    .await?
}

/// Checks whether a server with the options `old` could reload `new`. It opens no log file and asks no OCSP responder.
pub fn test(old: &Options, new: Options) -> Result<(), ReloadError> {
    check(old, &Backup::default(), new, None).map(drop)
}

/// The active options, with the numbers of random ports. A reload may name those, but no others.
fn with_bound_ports(server: &Server) -> Options {
    let mut options = Options::clone(&server.bus.options());
    let monitoring = options.monitoring.http.as_mut().or(options.monitoring.https.as_mut());
    for (address, bound) in [
        (Some(&mut options.listen.address), server.bus.client_address()),
        (monitoring, server.reporter.http_address.get().copied()),
        (options.cluster.as_mut().and_then(|own| own.listen.as_mut()), server.route_service.address()),
        (options.gateway.as_mut().map(|own| &mut own.listen), server.gateway_service.address()),
        (options.leafnodes.listen.as_mut(), server.leaf_service.address()),
        (options.websocket.as_mut().map(|own| &mut own.listen), server.bus.websocket_address.get().copied()),
        (options.mqtt.as_mut().map(|own| &mut own.listen), server.client_service.mqtt_address()),
    ] {
        if let Some((address, bound)) = address.zip(bound) {
            address.port = Port::Fixed(bound.port());
        }
    }
    options
}

fn check(
    old: &Options,
    old_backup: &Backup,
    options: Options,
    digest: Option<String>,
) -> Result<Prepared, ReloadError> {
    let (changes, refused): (Vec<_>, Vec<_>) =
        config::diff(old, &options).into_iter().partition(|change| change.class == ReloadClass::Hot);
    if !refused.is_empty() {
        return Err(ReloadError::NotSupported(refused));
    }
    // An unchanged operator passes, so that its expiry does not block the renewal of a certificate.
    for operator in options.trust.operators.iter().filter(|operator| !old.trust.operators.contains(operator))
    {
        operator.check_period(clock::unix_seconds()).map_err(ReloadError::Operator)?;
    }
    // Files may hold new certificates under the old names, so they are read again in any case.
    let client_tls = ClientService::prepare(&options);
    let client_tls = client_tls.map_err(|source| ReloadError::Tls { section: "tls", source })?;
    let monitoring_tls = HttpService::prepare(&options);
    let monitoring_tls = monitoring_tls.map_err(|source| ReloadError::Tls { section: "tls", source })?;
    let route_tls = RouteService::prepare(&options);
    let route_tls = route_tls.map_err(|source| ReloadError::Tls { section: "cluster tls", source })?;
    let leafnodes = leafnode::Prepared::new(&options);
    let leafnodes = leafnodes.map_err(|source| ReloadError::Tls { section: "leafnodes tls", source })?;
    let gateway_tls = GatewayService::prepare(&options);
    let gateway_tls = gateway_tls.map_err(|source| ReloadError::Tls { section: "gateway tls", source })?;
    let resolver = Resolver::prepare(&options);
    let resolver = resolver.map_err(|source| ReloadError::Tls { section: "resolver_tls", source })?;
    let backup = old_backup.prepare(&options)?;
    Ok(Prepared {
        options,
        digest,
        changes,
        log: None,
        client_tls,
        monitoring_tls,
        route_tls,
        gateway_tls,
        leafnodes,
        resolver,
        backup,
    })
}

/// The second pass.
async fn commit(server: &Arc<Server>, prepared: Prepared) {
    let Prepared {
        options,
        digest,
        changes,
        log,
        client_tls,
        monitoring_tls,
        route_tls,
        gateway_tls,
        leafnodes,
        resolver,
        backup,
    } = prepared;
    let old = server.bus.options();
    if let Some(log) = log {
        log.commit();
    }
    report(&old, &options, &changes);
    let options = Arc::new(options);
    server.bus.reload(Arc::clone(&options));
    if let Some(running) = server.resolver.get() {
        running.commit(Arc::clone(&old), resolver).await;
    }
    server.http.commit(monitoring_tls);
    server.client_service.commit(client_tls).await;
    server.leaf_service.commit(&old, leafnodes, server.client_service.auth()).await;
    announce(server, &old, &options);
    server.route_service.commit(&old, route_tls).await;
    server.gateway_service.commit(gateway_tls);
    if let Some(jetstream) = server.reporter.jetstream.get() {
        jetstream.reload(&options, backup);
    }
    rewrite_files(server, &old, &options);
    let digest_text = digest.clone().unwrap_or_default();
    server.reporter.set_config_loaded(digest);
    tracing::info!("Reloaded server configuration ({digest_text})");
}

/// Sends INFO to clients if it changed.
fn announce(server: &Arc<Server>, old: &Options, new: &Options) {
    let before = server.bus.info();
    let mut now = before.clone();
    info::apply(&mut now, new);
    let is_address_new = old.listen.client_advertise != new.listen.client_advertise;
    if now != before || is_address_new {
        let port = server.bus.client_address().map_or(before.port, |address| address.port());
        server.bus.update_info(|info| {
            info::apply(info, new);
            info::set_address(info, new, port);
        });
    }
}

fn rewrite_files(server: &Arc<Server>, old: &Options, new: &Options) {
    if old.pid_file == new.pid_file && old.ports_file_dir == new.ports_file_dir {
        return;
    }
    let mut files = server.files.lock();
    // The old ports file goes first: it may be written again under the same name.
    drop(std::mem::take(&mut *files));
    match Written::write(server) {
        Ok(written) => *files = written,
        Err(error) => tracing::error!("{error}"),
    }
}

/// Logs each change in nats-server's format.
fn report(old: &Options, new: &Options, changes: &[Change]) {
    for Change { path, new: value, .. } in changes {
        match path.as_str() {
            // Reported below, whether they seem to change or not.
            "tls" | "authorization" | "accounts" => {}
            "client_advertise" => tracing::info!("Reload: client_advertise = {value}"),
            "server_tags" => tracing::info!("Reloaded: tags"),
            "server_metadata" => tracing::info!("Reloaded: metadata"),
            "jetstream.limits" => tracing::info!("Reloaded: JetStream limits"),
            "jetstream.backup" => tracing::info!("Reloaded: JetStream backup"),
            "jetstream.max_memory_store" => tracing::info!("Reloaded: JetStream max_mem_store = {value}"),
            "jetstream.max_file_store" => tracing::info!("Reloaded: JetStream max_file_store = {value}"),
            // Blocks, and addresses with passwords, are not written out.
            path if path.starts_with("cluster.") || path.starts_with("leafnodes.") => {
                tracing::info!("Reloaded: {}", path.replace('.', " "))
            }
            path => tracing::info!("Reloaded: {path} = {value}"),
        }
    }
    if old.users().next().is_some() || new.users().next().is_some() {
        tracing::info!("Reloaded: authorization users");
    }
    let (before, now) = (&old.authorization.credentials, &new.authorization.credentials);
    if before != now {
        for way in [before, now] {
            match way {
                Credentials::Token(_) => tracing::info!("Reloaded: authorization token"),
                Credentials::Single { .. } => tracing::info!("Reloaded: authorization username"),
                Credentials::Open | Credentials::Users(_) => {}
            }
        }
    }
    if !old.accounts.is_empty() || !new.accounts.is_empty() {
        tracing::info!("Reloaded: accounts");
    }
    match (&old.tls, &new.tls) {
        (_, Some(_)) => tracing::info!("Reloaded: tls = enabled"),
        (Some(_), None) => tracing::info!("Reloaded: tls = disabled"),
        (None, None) => {}
    }
}
