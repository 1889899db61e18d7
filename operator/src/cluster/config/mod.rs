//! The servers' configuration: rendering, validation and reload.

pub mod additional;
pub mod auth;
pub mod backup;
pub mod check;
pub mod conditions;
pub mod entries;
pub mod jetstream;
pub mod limits;
mod locations;
pub mod material;
pub mod mqtt;
pub mod reload;
pub mod render;
mod restart_hash;
pub mod rollback;
pub mod token_keys;
pub mod zones;

use std::collections::BTreeMap;

use crd::NatsCluster;
use crd::nats_cluster::listeners::Routes;
use crd::nats_cluster::validate::SpecError;
use k8s_openapi::api::core::v1::Secret;
use material::Material;

use super::observed::Observed;
use super::pki::{fallback, peers};
use super::refusals::Refusals;
use crate::context::Context;
use crate::credentials::{ROUTE_USER, Seeds};
use crate::error::Error;
use crate::live::server::Server;
use crate::nats::trust;
use crate::objects::{files, secrets};

/// The configuration that the servers should run.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// The hash of the whole configuration.
    pub hash: String,
    /// Changes when the servers need a restart.
    pub restart_hash: String,
    /// The options that changed `restart_hash` in this reconcile.
    pub restart_fields: Vec<String>,
    /// The server tags that all servers share.
    pub tags: Vec<String>,
    /// The `paused` of its rebalancing option; `None` without the option.
    pub rebalance_paused: Option<bool>,
}

/// A rendered and validated configuration.
pub struct Plan {
    /// Its hashes.
    pub wanted: Wanted,
    /// The configuration in the Secret: the wanted one, or the last accepted one after a rejection.
    pub mounted: Wanted,
    /// The Secret that the pods mount.
    secret: Box<Secret>,
    /// An earlier rejection of the wanted configuration.
    rejection: Option<rollback::Rejection>,
}

impl Plan {
    /// Whether the pods mount the last accepted configuration instead of the wanted one.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        self.mounted.hash != self.wanted.hash
    }

    /// The outcome before any server is reloaded.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let rejection = self.rejection.as_ref().filter(|_| self.is_rolled_back());
        Outcome {
            wanted: Some(self.wanted.clone()),
            refused: rejection.map(|it| (it.pod.clone(), it.error.clone())),
            is_rolled_back: self.is_rolled_back(),
            ..Outcome::default()
        }
    }
}

/// What a reconcile did about the configuration.
#[derive(Default)]
pub struct Outcome {
    /// The planned configuration.
    pub wanted: Option<Wanted>,
    /// Why a server has no zone tag.
    pub zone_problem: Option<String>,
    /// The progress of the reload.
    pub reload: Option<reload::Progress>,
    /// The pod that rejected the reload, and its error.
    pub refused: Option<(String, String)>,
    /// Whether the pods mount the last accepted configuration again.
    pub is_rolled_back: bool,
    /// Whether a server reloaded its configuration.
    pub reloaded: bool,
}

impl Outcome {
    /// Whether the servers run the wanted configuration. A cluster without a running server confirms nothing.
    #[must_use]
    pub fn is_confirmed(&self, servers: &[Server]) -> bool {
        self.reload == Some(reload::Progress::Applied)
            && self.wanted.as_ref().is_some_and(|wanted| servers.iter().any(|it| it.runs(&wanted.hash)))
    }
}

/// Renders the configuration with routes to this many `servers`, and decides whether it needs a restart.
///
/// # Errors
/// If the spec is invalid, or a server would reject the result.
pub fn plan(
    observed: &Observed<'_>,
    material: &Material,
    servers: i32,
    rebalance_paused: Option<bool>,
    cluster_domain: &str,
) -> Result<Plan, Error> {
    let jetstream = jetstream_inputs(observed, material, servers, rebalance_paused)?;
    let mut spec = observed.cluster.spec.clone();
    if peers::needs_route_password(observed.cluster) {
        spec.routes.generate_password = Some(true);
    }
    let generated = generated_route_login(&spec.routes, &material.seeds)?;
    let inputs = render::Inputs {
        jetstream: jetstream.as_ref(),
        servers,
        cluster_domain,
        operator: &material.operator,
        passwords: &material.passwords,
        auth: &material.auth,
        routes: material.routes.as_ref().or(generated.as_ref()),
        tls: &material.tls,
        certificates_hash: &material.certificates_hash,
        links: &material.links,
    };
    let rendered =
        render::render(observed.identity, &NatsCluster { spec, ..observed.cluster.clone() }, &inputs)?;
    let options = check::load(&rendered.text)?;
    let mut layout = files::layout(&material.tls);
    layout.extend(observed.cluster.zone_tag().map(|_| files::SERVER_CONFIG));
    layout.extend(material.token_keys.as_ref().map(|_| files::TOKEN_KEYS));
    // The label also covers backups. Renaming it would restart the pods of every linked cluster.
    layout.extend(files::mounts_all_keys(observed.cluster).then_some("links"));
    // The platform adds a workload identity only to new pods.
    let backup = observed.cluster.spec.backup.as_ref();
    layout.extend(backup.and_then(|it| it.workload_identity.as_ref()).map(|_| "identity"));
    let (restart_fields, base) = match &observed.live.config {
        // The restart hash is stored with the text, so a crash between two writes cannot lose a pending restart.
        Some(stored) => {
            (check::restart_fields(&stored.text, &options), restart_hash::options(&stored.restart_hash))
        }
        None => (Vec::new(), None),
    };
    let base = base.filter(|_| restart_fields.is_empty()).unwrap_or(&rendered.hash);
    let restart_hash = restart_hash::new(base, &layout);
    let wanted = Wanted {
        hash: rendered.hash,
        restart_hash,
        restart_fields,
        tags: options.server_tags,
        rebalance_paused,
    };
    let secret = secret(observed, material, (&rendered.text, rendered.files), &wanted)?;
    Ok(rollback::plan(
        observed,
        Plan { mounted: wanted.clone(), wanted, secret: Box::new(secret), rejection: None },
    ))
}

/// Writes the configuration Secret. Running servers read it at their next [`reload`].
///
/// # Errors
/// If the write fails. A refusal is tolerated only if the Secret already has this configuration.
pub async fn apply(
    context: &Context,
    observed: &Observed<'_>,
    plan: &Plan,
    refusals: &mut Refusals,
) -> Result<(), Error> {
    rollback::save(context, observed, plan).await?;
    let result = context.writer.apply(&observed.identity.namespace, plan.secret.as_ref()).await.map(drop);
    match &observed.live.config {
        Some(stored)
            if stored.secret.data == plan.secret.data && stored.restart_hash == plan.mounted.restart_hash =>
        {
            refusals.tolerate::<Secret, _>(&observed.identity.config(), result).map(drop)
        }
        _ => result,
    }
}

fn generated_route_login(routes: &Routes, seeds: &Seeds) -> Result<Option<render::RouteLogin>, Error> {
    if !routes.generates_password() {
        return Ok(None);
    }
    if !routes.extra_routes.is_empty() {
        return Err(SpecError::UnsharedRoutePassword.into());
    }
    Ok(Some(render::RouteLogin { user: ROUTE_USER.to_owned(), password: seeds.route_password() }))
}

fn secret(
    observed: &Observed<'_>,
    material: &Material,
    (text, mut files): (&str, BTreeMap<String, String>),
    wanted: &Wanted,
) -> Result<Secret, Error> {
    let live = &observed.live;
    let known = live.config.as_ref().map_or("", |stored| stored.known.as_str());
    let known = live
        .client_certificate()
        .map(|chain| trust::remember(&chain, known))
        .transpose()?
        .unwrap_or_default();
    // Outdated pods still mount the keys after ServiceAccount login is turned off.
    let token_keys = material.token_keys.as_ref().or(live.token_keys.as_ref());
    files.extend(token_keys.map(|keys| (files::TOKEN_KEYS.to_owned(), keys.clone())));
    files.extend(observed.remotes.gateway_cas().map(|(name, ca)| (name, ca.to_owned())));
    let mut secret = secrets::config(observed.identity, text, &known, (&wanted.hash, &wanted.restart_hash));
    let annotations = secret.metadata.annotations.get_or_insert_default();
    annotations.insert(crd::annotation::LISTENERS.to_owned(), fallback::record(&observed.cluster.spec));
    for (name, text) in &files {
        secret.data.get_or_insert_default().extend(secrets::data([(name, text)]));
    }
    Ok(secret)
}

/// The storage limits, encryption keys and cluster id for the `jetstream` block.
fn jetstream_inputs(
    observed: &Observed<'_>,
    material: &Material,
    servers: i32,
    rebalance_paused: Option<bool>,
) -> Result<Option<jetstream::Inputs>, Error> {
    let Some(settings) = observed.cluster.jetstream() else {
        return Ok(None);
    };
    let (key, previous_key) = material.store_keys.clone();
    Ok(Some(jetstream::Inputs {
        sizes: limits::current(observed.cluster, settings, &observed.live)?,
        key,
        previous_key,
        locations: locations::current(observed, servers),
        backup: material.backup.clone(),
        rebalance_paused,
        cluster_id: observed.raft.as_ref().and_then(|health| health.meta.cluster_id.clone()),
    }))
}
