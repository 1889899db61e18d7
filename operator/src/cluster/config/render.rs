//! Renders `nats.conf`. Pure: the same input gives the same bytes.

use std::collections::BTreeMap;

use config::lang::{self, Value};
use config::options::{CONFIG_HASH, EPHEMERAL_STORAGE, FINALIZE_UPGRADE_AFTER, LOCATION_PREFIX};
use crd::NatsCluster;
use crd::common::Size;
use crd::nats_cluster::network::WEBSOCKET_PORT_DEFAULT;
use crd::nats_cluster::validate::bytes;

use super::entries::duration;
use super::{additional, auth, backup, jetstream, mqtt};
use crate::cluster::links;
use crate::credentials::percent_encode;
use crate::digest::hash;
use crate::error::Error;
use crate::objects::files::{CLIENTS, ROUTES, SERVER_CONFIG, TlsFiles, WEBSOCKET, find};
use crate::objects::identity::Identity;

/// A user name and its password hash.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// User name.
    pub user: String,
    /// bcrypt of the password.
    pub hash: String,
}

/// User name and password that servers use with each other.
#[derive(Clone, PartialEq, Eq)]
pub struct RouteLogin {
    /// User name.
    pub user: String,
    /// Plain password: each server has to present it.
    pub password: String,
}

/// What the configuration depends on beside the cluster object.
pub struct Inputs<'a> {
    /// The number of servers to list routes for.
    pub servers: i32,
    /// DNS domain of the Kubernetes cluster.
    pub cluster_domain: &'a str,
    /// The operator's own login in the system account.
    pub operator: &'a Login,
    /// bcrypt of each user's password by user name, the operator's own among them.
    pub passwords: &'a BTreeMap<String, String>,
    /// NatsAccounts, JWTs and the token issuer.
    pub auth: &'a auth::Sources,
    /// Login of routes.
    pub routes: Option<&'a RouteLogin>,
    /// The listeners' certificate files.
    pub tls: &'a [TlsFiles],
    /// Hash of the certificates' content, so that a new certificate is a new configuration.
    pub certificates_hash: &'a str,
    /// The JetStream limits and keys; `None` without JetStream.
    pub jetstream: Option<&'a jetstream::Inputs>,
    /// The gateways and leafnode remotes.
    pub links: &'a links::render::Inputs,
}

/// A configuration and its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rendered {
    /// Text of `nats.conf`.
    pub text: String,
    /// The other files of the configuration Secret that the text names.
    pub files: links::render::Files,
    /// Hash of everything a server reads.
    pub hash: String,
}

/// Renders the configuration of all servers of a cluster.
///
/// # Errors
/// When the spec holds a value that cannot be written, or `additionalConfig` sets what the operator sets.
pub fn render(identity: &Identity, cluster: &NatsCluster, inputs: &Inputs<'_>) -> Result<Rendered, Error> {
    let mut root = Value::map();
    listeners(&mut root, cluster, inputs)?;
    limits(&mut root, cluster)?;
    root.insert("cluster", routes(identity, cluster, inputs)?);
    if let Some(block) = jetstream::block(cluster, inputs.jetstream)? {
        root.insert("jetstream", block);
    }
    let logins = auth::Inputs {
        operator: (&inputs.operator.user, &inputs.operator.hash),
        passwords: inputs.passwords,
        is_replicated: inputs.jetstream.is_some() && (inputs.servers > 1 || cluster.spec.is_linked()),
        sources: inputs.auth,
    };
    auth::render(&mut root, cluster, &logins)?;
    websocket(&mut root, cluster, inputs)?;
    if let Some(block) = mqtt::block(cluster, inputs.tls)? {
        root.insert("mqtt", block);
    }
    let mut files = links::render::blocks(&mut root, cluster, inputs.tls, inputs.links);
    let backup_files = inputs.jetstream.iter().flat_map(|jetstream| &jetstream.backup.files);
    files.extend(backup_files.map(|(option, text)| (backup::file_name(option), text.clone())));
    lame_duck(&mut root, cluster)?;
    if let Some(extra) = &cluster.spec.additional_config {
        additional::merge(&mut root, extra, cluster.spec.allow_overrides)?;
    }
    upgrade(&mut root, cluster)?;
    if inputs.jetstream.is_some() && cluster.spec.storage.ephemeral.is_some() {
        set_metadata(&mut root, EPHEMERAL_STORAGE, "true");
    }
    for (server, location) in inputs.jetstream.iter().flat_map(|jetstream| &jetstream.locations) {
        set_metadata(&mut root, &format!("{LOCATION_PREFIX}{server}"), location);
    }
    let unmarked = lang::render(&root);
    let parts = [&unmarked, inputs.certificates_hash].into_iter().chain(files.values().map(String::as_str));
    let hash = hash(&parts.collect::<Vec<_>>());
    set_metadata(&mut root, CONFIG_HASH, &hash);
    let mut text = lang::render(&root);
    if cluster.zone_tag().is_some() {
        text.push_str(&format!("include {SERVER_CONFIG}\n"));
    }
    Ok(Rendered { text, files, hash })
}

/// Every release accepts this setting, so a hold also lasts through a rollout or a rollback.
fn upgrade(root: &mut Value, cluster: &NatsCluster) -> Result<(), Error> {
    let Some(upgrade) = cluster.jetstream().and_then(|jetstream| jetstream.upgrade.as_ref()) else {
        return Ok(());
    };
    if upgrade.hold {
        set_metadata(root, FINALIZE_UPGRADE_AFTER, "never");
    } else if let Some(time) = &upgrade.finalize_after {
        set_metadata(root, FINALIZE_UPGRADE_AFTER, &duration("jetstream.upgrade.finalizeAfter", time)?);
    }
    Ok(())
}

/// Adds an entry to the server metadata, which VARZ reports.
fn set_metadata(root: &mut Value, key: &str, value: &str) {
    let mut metadata =
        root.as_map_mut().and_then(|map| map.remove("server_metadata")).unwrap_or_else(Value::map);
    metadata.insert(key, value);
    root.insert("server_metadata", metadata);
}

fn listeners(root: &mut Value, cluster: &NatsCluster, inputs: &Inputs<'_>) -> Result<(), Error> {
    let clients = &cluster.spec.clients;
    root.insert("port", clients.port);
    root.insert("http_port", cluster.spec.monitoring.port);
    root.insert("pid_file", "/var/run/nats/nats.pid");
    if let Some(address) = &clients.advertise {
        root.insert("client_advertise", address);
    }
    let (Some(settings), Some(files)) = (&clients.tls, find(inputs.tls, CLIENTS)) else {
        return Ok(());
    };
    let mut tls = files.listener_block();
    if let Some(timeout) = &settings.timeout {
        tls.insert("timeout", duration("clients.tls.timeout", timeout)?);
    }
    if settings.handshake_first {
        tls.insert("handshake_first", true);
    }
    root.insert("tls", tls);
    Ok(())
}

fn websocket(root: &mut Value, cluster: &NatsCluster, inputs: &Inputs<'_>) -> Result<(), Error> {
    let has_console = cluster.spec.console.is_some();
    let Some(settings) = &cluster.spec.websocket else {
        if has_console {
            root.insert("websocket", loopback_console());
        }
        return Ok(());
    };
    let mut block = Value::from([("port", settings.port)]);
    match find(inputs.tls, WEBSOCKET) {
        Some(files) => block.insert("tls", files.block()),
        None => block.insert("no_tls", true),
    };
    for (name, is_set) in [
        ("same_origin", settings.same_origin),
        ("compression", settings.compression),
        ("console", has_console),
    ] {
        if is_set {
            block.insert(name, true);
        }
    }
    if !settings.allowed_origins.is_empty() {
        block.insert("allowed_origins", settings.allowed_origins.clone());
    }
    if let Some(name) = &settings.jwt_cookie {
        block.insert("jwt_cookie", name);
    }
    if let Some(timeout) = &settings.handshake_timeout {
        block.insert("handshake_timeout", duration("websocket.handshakeTimeout", timeout)?);
    }
    // External access turns advertising on, and browsers cannot reach the pod addresses that are the default.
    let external = cluster.spec.external_access.as_ref();
    let public = external.map(|external| format!("{}:{}", external.domain, settings.port));
    if let Some(address) = settings.advertise.clone().or(public) {
        block.insert("advertise", address);
    }
    root.insert("websocket", block);
    Ok(())
}

/// A listener that only `kubectl port-forward` reaches. The origins keep other sites in that browser from using it.
fn loopback_console() -> Value {
    let mut block = Value::from([("console", true), ("no_tls", true)]);
    block.insert("host", "127.0.0.1");
    block.insert("port", WEBSOCKET_PORT_DEFAULT);
    let origins = ["localhost", "127.0.0.1"].map(|host| format!("http://{host}:{WEBSOCKET_PORT_DEFAULT}"));
    block.insert("allowed_origins", origins.to_vec());
    block
}

fn limits(root: &mut Value, cluster: &NatsCluster) -> Result<(), Error> {
    let clients = &cluster.spec.clients;
    for (name, field, amount) in [
        ("max_payload", "clients.maxPayload", &clients.max_payload),
        ("max_pending", "clients.maxPending", &clients.max_pending),
        ("max_control_line", "clients.maxControlLine", &clients.max_control_line),
    ] {
        insert_bytes(root, name, field, amount.as_ref())?;
    }
    for (name, number) in [
        ("max_connections", clients.max_connections),
        ("max_subscriptions", clients.max_subscriptions),
        ("ping_max", clients.max_pings_out),
    ] {
        if let Some(number) = number {
            root.insert(name, number);
        }
    }
    for (name, field, text) in [
        ("write_deadline", "clients.writeDeadline", &clients.write_deadline),
        ("ping_interval", "clients.pingInterval", &clients.ping_interval),
    ] {
        if let Some(text) = text {
            root.insert(name, duration(field, text)?);
        }
    }
    Ok(())
}

fn insert_bytes(
    root: &mut Value,
    name: &str,
    field: &'static str,
    amount: Option<&Size>,
) -> Result<(), Error> {
    if let Some(amount) = amount {
        root.insert(name, bytes(field, amount)?);
    }
    Ok(())
}

fn lame_duck(root: &mut Value, cluster: &NatsCluster) -> Result<(), Error> {
    let settings = &cluster.spec.lame_duck;
    root.insert("lame_duck_duration", duration("lameDuck.duration", &settings.duration)?);
    root.insert("lame_duck_grace_period", duration("lameDuck.gracePeriod", &settings.grace_period)?);
    // Kubernetes stops a pod with SIGTERM, which must drain the clients first.
    root.insert("lame_duck_on_term", true);
    Ok(())
}

fn routes(identity: &Identity, cluster: &NatsCluster, inputs: &Inputs<'_>) -> Result<Value, Error> {
    let settings = &cluster.spec.routes;
    let mut block = Value::map();
    block.insert("name", cluster.cluster_name());
    block.insert("port", settings.port);
    block.insert("pool_size", settings.pool_size);
    if settings.no_advertise && cluster.spec.external_access.is_none() {
        block.insert("no_advertise", true);
    }
    if !settings.accounts.is_empty() {
        block.insert("accounts", settings.accounts.iter().collect::<Value>());
    }
    let login = inputs.routes.map_or_else(String::new, |login| {
        format!("{}:{}@", percent_encode(&login.user), percent_encode(&login.password))
    });
    // A lone JetStream server with a route to itself could not start until its own DNS name resolves.
    let is_alone = inputs.jetstream.is_some() && inputs.servers == 1 && settings.extra_routes.is_empty();
    let mut urls: Vec<String> = (0..if is_alone { 0 } else { inputs.servers })
        .map(|ordinal| {
            let mut host = identity.pod_host(&identity.pod(ordinal));
            if settings.use_fqdn {
                host = format!("{host}.{}", inputs.cluster_domain);
            }
            format!("nats-route://{login}{host}:{}", settings.port)
        })
        .collect();
    urls.extend(settings.extra_routes.iter().cloned());
    block.insert("routes", urls);
    if let Some(login) = inputs.routes {
        block.insert(
            "authorization",
            Value::from([("user", login.user.as_str()), ("password", login.password.as_str())]),
        );
    }
    if let Some(files) = find(inputs.tls, ROUTES) {
        block.insert("tls", files.listener_block());
    }
    Ok(block)
}
