//! The `gateway` and `leafnodes` blocks, and the files that they name. Pure.
//!
//! The files are keys of the configuration Secret, so a pod sees them change together with the configuration, and a
//! new remote needs no new volume.

use std::collections::BTreeMap;

use config::lang::Value;
use crd::NatsCluster;
use crd::nats_account::Key;
use crd::nats_cluster::links::{self as spec, LeafnodeRemote};

use super::secrets::certificates_only;
use crate::cluster::observed::remote::{Credentials, Hub, Remotes, ca_file, split_url};
use crate::credentials::percent_encode;
use crate::objects::files::{self, FOLDER, GATEWAY, LEAFNODES, TlsFiles};
use crate::objects::services;

/// File contents by name.
pub type Files = BTreeMap<String, String>;

/// What the blocks depend on beside the spec.
#[derive(Clone, Default)]
pub struct Inputs {
    /// The resolved remotes.
    pub remotes: Remotes,
    /// The user and password of the gateway listener.
    pub gateway_login: Option<Credentials>,
    /// The CA of the cluster's own gateway certificate.
    pub gateway_ca: String,
}

/// Adds the blocks to `root` and returns their files.
pub fn blocks(root: &mut Value, cluster: &NatsCluster, tls: &[TlsFiles], inputs: &Inputs) -> Files {
    let mut files = Files::new();
    if let Some(settings) = &cluster.spec.gateway {
        let mut block = gateway(cluster, settings, inputs);
        if let Some(certificate) = files::find(tls, GATEWAY) {
            let others = inputs.remotes.gateways.iter().filter_map(|gateway| gateway.ca.as_deref());
            let bundle = certificates_only(&inputs.gateway_ca) + &others.collect::<String>();
            let mut tls = certificate.block();
            tls.insert("ca_file", add(&mut files, "gateway-ca.crt", &bundle)).insert("verify", true);
            if files::checks_gateway_names(cluster) {
                tls.insert("verify_cert_and_check_known_urls", true);
            }
            block.insert("tls", tls);
        }
        root.insert("gateway", block);
    }
    if cluster.spec.leafnodes.is_some() {
        let mut block = cluster.spec.leafnode_listener().map_or_else(Value::map, |it| listener(it, tls));
        let resolved =
            inputs.remotes.leafnodes.iter().filter_map(|it| Some((&it.spec, it.hub.as_ref().ok()?)));
        block.insert("remotes", resolved.map(|(spec, hub)| remote(spec, hub, &mut files)).collect::<Value>());
        root.insert("leafnodes", block);
    }
    files
}

fn gateway(cluster: &NatsCluster, settings: &spec::Gateway, inputs: &Inputs) -> Value {
    let mut block = Value::from([("name", cluster.cluster_name())]);
    block.insert("port", settings.port).insert("reject_unknown_cluster", settings.reject_unknown);
    // Pod addresses, the server's default, go stale and are in no certificate.
    let service = || format!("{}:{}", services::listener_host(&Key::of(cluster), GATEWAY), settings.port);
    block.insert("advertise", settings.advertise.clone().unwrap_or_else(service));
    if let Some(Credentials::Password(user, password)) = &inputs.gateway_login {
        block.insert("authorization", Value::from([("user", user), ("password", password)]));
    }
    let others = inputs.remotes.gateways.iter().filter(|gateway| gateway.name != cluster.cluster_name());
    let remotes = others.map(|gateway| {
        let mut entry = Value::from([("name", &gateway.name)]);
        entry.insert("urls", urls(&gateway.urls, gateway.credentials.as_ref(), spec::GATEWAY_PORT));
        entry
    });
    block.insert("gateways", remotes.collect::<Value>());
    block
}

fn listener(settings: &spec::LeafnodeListener, tls: &[TlsFiles]) -> Value {
    let mut block = Value::from([("port", settings.port)]);
    match &settings.advertise {
        Some(address) => block.insert("advertise", address),
        None => block.insert("no_advertise", true),
    };
    if let Some(certificate) = files::find(tls, LEAFNODES) {
        block.insert("tls", certificate.listener_block());
    }
    block
}

fn remote(spec: &LeafnodeRemote, hub: &Hub, files: &mut Files) -> Value {
    let ca = hub.ca.as_ref().map(|ca| add(files, &ca_file(LEAFNODES, &spec.name), ca));
    let mut file = |suffix: &str, text: &str| add(files, &format!("leafnode-{}.{suffix}", spec.name), text);
    let mut entry = Value::from([("urls", urls(&hub.urls, hub.credentials.as_ref(), spec::LEAFNODE_PORT))]);
    if let Some(account) = &spec.account {
        entry.insert("account", account);
    }
    match &hub.credentials {
        Some(Credentials::File(text)) => _ = entry.insert("credentials", file("creds", text)),
        Some(Credentials::Seed(seed)) => _ = entry.insert("nkey", seed),
        Some(Credentials::Password(..)) | None => {}
    }
    let mut tls = Value::map();
    if let Some(path) = ca {
        tls.insert("ca_file", path);
    }
    if let Some((chain, key)) = &hub.certificate {
        tls.insert("cert_file", file("tls.crt", chain)).insert("key_file", file("tls.key", key));
    }
    if spec.handshake_first {
        tls.insert("handshake_first", true);
    }
    if tls != Value::map() {
        entry.insert("tls", tls);
    }
    for (name, subjects) in [("deny_imports", &spec.deny_imports), ("deny_exports", &spec.deny_exports)] {
        if !subjects.is_empty() {
            entry.insert(name, subjects.clone());
        }
    }
    if spec.trust_stamps {
        entry.insert("trust_stamps", true);
    }
    entry
}

/// The URLs, each with a port and with the password if there is one.
fn urls(urls: &[String], credentials: Option<&Credentials>, default_port: u16) -> Value {
    let login = match credentials {
        Some(Credentials::Password(user, password)) => {
            format!("{}:{}@", percent_encode(user), percent_encode(password))
        }
        _ => String::new(),
    };
    let complete = |url: &String| {
        let (scheme, address, path) = split_url(url, default_port);
        format!("{scheme}://{login}{address}{path}")
    };
    urls.iter().map(complete).collect()
}

/// Records a file and returns its path in the pod.
fn add(files: &mut Files, name: &str, text: &str) -> String {
    files.insert(name.to_owned(), text.to_owned());
    format!("{FOLDER}/{name}")
}
