//! One pass over a cluster: observe, decide, apply, report.

use std::sync::Arc;
use std::time::Duration;

use crd::nats_cluster::validate::{self, SpecError};
use crd::{NatsCluster, NatsClusterStatus, annotation};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Api, ResourceExt};

use super::config::material::{self, Material};
use super::config::render::{self, Rendered};
use super::config::{check, jetstream, limits, reload, zones};
use super::membership::changes::Change;
use super::membership::requests;
use super::membership::scale::{self, Scale};
use super::observed::health::State;
use super::observed::rejection;
use super::pass::{Outcome, Pass, Wanted};
use super::pki::ca;
use super::rollout::plan::{self, Rollout, Step};
use super::storage::expansion;
use super::tenancy::plan::Plan;
use super::workload::network;
use super::{deletion, links, status, tenancy};
use crate::context::Context;
use crate::digest;
use crate::error::{Error, with_deadline};
use crate::events;
use crate::live::resources::{self, Access, Observed, current_revision};
use crate::live::server;
use crate::nats::system::{self, Reloaded, Report};
use crate::nats::trust;
use crate::objects::identity::Identity;
use crate::objects::{files, policies, secrets, services, stateful_set};

/// Pause between passes when nothing is under way.
const IDLE: Duration = Duration::from_secs(30);
/// Pause between passes while something is under way that no watch reports.
const BUSY: Duration = Duration::from_secs(2);
/// The shortest pause between two steps of a credential rotation.
const ROTATION_STEP: Duration = Duration::from_millis(500);
/// Interval at which a blocked scale-down checks whether the streams fit now.
const BLOCKED: Duration = Duration::from_secs(10);
/// Interval at which a link that is down is checked. No watch reports that a server has connected.
const LINK_DOWN: Duration = Duration::from_secs(5);

/// Entry from the controller.
///
/// # Errors
/// When retrying may help; the reason stands in the status as well.
pub async fn reconcile(cluster: Arc<NatsCluster>, context: Arc<Context>) -> Result<Action, Error> {
    let started = std::time::Instant::now();
    let result = with_deadline(Box::pin(run(&cluster, &context))).await;
    context.metrics.passed("natscluster", started, result.is_ok());
    if result.is_ok() {
        context.succeeded(&key(&cluster));
    }
    result
}

/// What to do after a failed pass.
#[must_use]
#[expect(clippy::needless_pass_by_value, reason = "the controller hands over its own reference")]
pub fn after_error(cluster: Arc<NatsCluster>, error: &Error, context: Arc<Context>) -> Action {
    let pause = context.backoff(&key(&cluster));
    tracing::warn!(cluster = key(&cluster), %error, pause_ms = pause.as_millis(), "reconcile failed");
    Action::requeue(pause)
}

fn key(cluster: &NatsCluster) -> String {
    format!("{}/{}", cluster.namespace().unwrap_or_default(), cluster.name_any())
}

async fn run(cached: &NatsCluster, context: &Context) -> Result<Action, Error> {
    // What the watch delivered can be older than our own last status, and transitions are told from that.
    let namespace = cached.namespace().ok_or(Error::Incomplete("namespace"))?;
    let clusters: Api<NatsCluster> = Api::namespaced(context.client.clone(), &namespace);
    let Some(cluster) = &clusters.get_opt(&cached.name_any()).await? else {
        return Ok(Action::await_change());
    };
    let class = cluster.annotation(annotation::CONTROLLER_CLASS).unwrap_or_default();
    if class != context.settings.controller_class {
        return Ok(Action::await_change());
    }
    let identity = Identity::of(cluster)?;
    let pass = Pass { cluster, identity: &identity, context, now: Timestamp::now() };
    if cluster.metadata.deletion_timestamp.is_some() {
        return Ok(if deletion::finalize(&pass).await? {
            Action::await_change()
        } else {
            Action::requeue(BUSY)
        });
    }
    if !cluster.paused() {
        context.writer.set_finalizer(cluster, true).await?;
    }
    let mut observed = Box::pin(resources::objects(&context.client, &identity, cluster)).await?;
    observed.rejection =
        rejection::cause(&context.client, observed.stateful_set.as_ref(), &observed.servers).await;
    observed.remotes = Box::pin(links::resolve::remotes(context, cluster, observed.config.as_ref())).await?;
    ask(&pass, &mut observed).await;
    observed.raft = requests::assess(&pass, &observed);
    let mut outcome = Outcome::default();
    let mut tenants = None;
    if !cluster.paused()
        && let Err(error) = Box::pin(advance(&pass, &mut observed, &mut outcome, &mut tenants)).await
    {
        if matches!(error, Error::Stopped(_)) {
            return Err(error);
        }
        outcome.error = Some(error);
        // A broken spec or a missing Secret must not leave evictions allowed while servers are unhealthy.
        if outcome.config.is_none() && observed.config.is_some() && observed.stateful_set.is_some() {
            budget(&pass, &observed, observed.size(), false).await.unwrap_or_else(|error| {
                tracing::warn!(cluster = identity.name, %error, "failed to update the PodDisruptionBudget");
            });
        }
    }
    Box::pin(tenancy::report::publish(&pass, &observed, tenants, &mut outcome)).await?;
    Box::pin(report(&pass, &observed, outcome)).await
}

/// Asks the servers about themselves. Without a usable certificate none can be asked; why stands in the status then.
async fn ask(pass: &Pass<'_>, observed: &mut Observed) {
    match Access::new(pass.identity, pass.cluster, observed) {
        Ok(Some(access)) => {
            resources::ask(&mut observed.servers, pass.cluster.spec.replicas, &access, &pass.context.metrics)
                .await;
            if pass.cluster.spec.is_linked() {
                resources::ask_links(observed, &access).await;
            }
        }
        Ok(None) => {}
        Err(error) => tracing::warn!(cluster = pass.identity.name, %error, "cannot query the servers"),
    }
}

/// Brings the cluster one step closer to its spec. Sets `tenants` once their configuration is written.
async fn advance(
    pass: &Pass<'_>,
    observed: &mut Observed,
    outcome: &mut Outcome,
    tenants: &mut Option<Plan>,
) -> Result<(), Error> {
    let spec = &pass.cluster.spec;
    validate::validate(spec)?;
    outcome.growth = grow(pass, observed).await?;
    let mut material =
        material::gather(pass.context, pass.identity, pass.cluster, observed, pass.now).await?;
    let plan = tenancy::prepare(pass, observed, &material.seeds).await?;
    material.auth.accounts = plan.blocks();
    check_leafnodes(pass, observed, &mut material);
    if observed.stateful_set.is_none() && observed.servers.is_empty() && observed.claims.is_empty() {
        let system = material.auth.jwt.as_ref().map_or(&spec.auth.system_account, |jwt| &jwt.system_account);
        observed.remotes.check_first_start(spec, system)?;
    }
    let (mut size, mut change) = requests::plan(pass, observed);
    // A founding server must not wait for routes to pods that will only be created once it has founded.
    let planned = if change == Some(Change::Bootstrap) { size } else { spec.replicas.max(size) };
    let (rendered, wanted) = configuration(pass, observed, &material, planned)?;
    outcome.config = Some(wanted.clone());
    // A new pod on the first server's node could mount the kubelet's cached, unpinned configuration.
    let is_pinned = observed.servers.iter().any(|server| server.runs(&wanted.hash));
    if observed
        .raft
        .as_ref()
        .is_some_and(|health| health.meta.size <= 1 || health.is_shared && health.span <= 1)
        && observed.size() == 1
        && size > 1
        && !is_pinned
    {
        (size, change) = (1, Some(Change::Bootstrap));
    }

    let scale = scale::next(&pass.identity.name, size, observed.replicas(), &observed.servers);
    let shrinking = scale.leaving.is_some()
        || matches!(change, Some(Change::Evacuate { .. } | Change::StepDown(_) | Change::Remove(_)));
    outcome.membership = change;
    budget(pass, observed, size, shrinking).await?;
    let applied = apply(pass, observed, &material, (&rendered, &wanted, &scale)).await?;
    *tenants = Some(plan);
    network::apply(pass, spec.replicas.max(scale.replicas)).await?;
    outcome.revision = applied.as_ref().and_then(current_revision);
    outcome.recreating = applied.is_none();
    outcome.scale = Some(scale);
    outcome.zone_problem = zones::tag(pass, &mut observed.servers, &wanted.tags).await?;
    annotate_pods(pass, observed, &wanted).await?;
    requests::rescue(pass, observed, outcome).await?;
    requests::change_membership(pass, observed, outcome).await?;

    // Only one server is disrupted at a time.
    if !shrinking
        && !spec.hibernate
        && (requests::recover_volume(pass, observed, outcome).await?
            || roll(pass, observed, size, outcome).await?)
    {
        return Ok(());
    }
    reload_servers(pass, observed, &wanted, outcome).await?;
    ca::advance(pass, observed, &wanted.hash).await
}

/// Keeps the leafnode remotes of unknown accounts out of the configuration, and records that for the status.
fn check_leafnodes(pass: &Pass<'_>, observed: &mut Observed, material: &mut Material) {
    let auth = &pass.cluster.spec.auth;
    observed.remotes.check_leafnodes(|name| match auth.jwt {
        Some(_) => name.starts_with('A') && nkeys::KeyPair::from_public_key(name).is_ok(),
        None => {
            name == auth.system_account
                || auth.accounts.iter().any(|account| account.name == name)
                || material.auth.accounts.contains_key(name)
        }
    });
    material.links.remotes.leafnodes.clone_from(&observed.remotes.leafnodes);
}

/// Renders the configuration and finds out whether the change to it needs new processes.
fn configuration(
    pass: &Pass<'_>,
    observed: &Observed,
    material: &Material,
    planned: i32,
) -> Result<(Rendered, Wanted), Error> {
    let jetstream = jetstream_inputs(pass, observed, material)?;
    let inputs = render::Inputs {
        jetstream: jetstream.as_ref(),
        servers: scale::known_servers(planned, observed.replicas(), &observed.servers),
        cluster_domain: &pass.context.settings.cluster_domain,
        operator: &material.operator,
        passwords: &material.passwords,
        auth: &material.auth,
        routes: material.routes.as_ref(),
        tls: &material.tls,
        certificates_hash: &material.certificates_hash,
        links: &material.links,
    };
    let rendered = render::render(pass.identity, pass.cluster, &inputs)?;
    let options = check::load(&rendered.text)?;
    let mut layout = files::layout(&material.tls);
    layout.extend(pass.cluster.zone_tag().map(|_| files::SERVER_CONFIG));
    layout.extend(material.token_keys.as_ref().map(|_| files::TOKEN_KEYS));
    layout.extend(pass.cluster.spec.is_linked().then_some("links"));
    let (restart_fields, base) = match &observed.config {
        // Stored next to the text it belongs to, so that a pass that dies in between loses nothing.
        Some(stored) => {
            let fields = check::restart_fields(&stored.text, &options);
            let base = stored.restart_hash.split_once('-').map(|(base, _)| base.to_owned());
            (fields, base)
        }
        None => (Vec::new(), None),
    };
    let base = base.filter(|_| restart_fields.is_empty()).unwrap_or_else(|| rendered.hash.clone());
    let restart_hash = format!("{base}-{}", digest::hash(&[&layout]));
    let wanted =
        Wanted { hash: rendered.hash.clone(), restart_hash, restart_fields, tags: options.server_tags };
    Ok((rendered, wanted))
}

/// What streams may use of the volumes that are there, and the keys they are stored under.
fn jetstream_inputs(
    pass: &Pass<'_>,
    observed: &Observed,
    material: &Material,
) -> Result<Option<jetstream::Inputs>, Error> {
    let Some(settings) = pass.cluster.jetstream() else {
        return Ok(None);
    };
    let (key, previous_key) = material.store_keys.clone();
    Ok(Some(jetstream::Inputs {
        sizes: limits::current(pass.cluster, settings, observed)?,
        key,
        previous_key,
        cluster_id: observed.raft.as_ref().and_then(|health| health.meta.cluster_id.clone()),
    }))
}

/// Lets claims grow to the size of the spec. Whether a volume can grow is for Kubernetes to say; its answer is no error of the pass.
async fn grow(pass: &Pass<'_>, observed: &mut Observed) -> Result<Option<expansion::Growth>, Error> {
    let Some(volume) = pass.volume() else {
        return Ok(None);
    };
    let wanted = pass.cluster.spec.replicas;
    let mut refusals = Vec::new();
    for claim in &mut observed.claims {
        let Some(change) = claim.change(&volume) else { continue };
        match pass.context.writer.merge(&pass.identity.namespace, &claim.name, &change).await {
            Ok(changed) => *claim = expansion::Claim::of(&changed),
            Err(Error::Kube(kube::Error::Api(status))) if matches!(status.code, 403 | 422) => {
                refusals.push((claim.name.clone(), status.message.clone()));
            }
            Err(error) => return Err(error),
        }
    }
    let claims = observed.claims_in_use(wanted);
    let refused = refusals.into_iter().find(|(name, _)| claims.iter().any(|claim| claim.name == *name));
    Ok(Some(expansion::growth(&claims, &volume, refused)))
}

/// Writes every object of the cluster. Returns the StatefulSet as the API server has it now; `None` while it is being made anew, because
/// its templates of claims, which never change, are no longer those that are wanted.
async fn apply(
    pass: &Pass<'_>,
    observed: &Observed,
    material: &Material,
    (rendered, wanted, scale): (&Rendered, &Wanted, &Scale),
) -> Result<Option<StatefulSet>, Error> {
    let (writer, identity, cluster) = (&pass.context.writer, pass.identity, pass.cluster);
    let namespace = &identity.namespace;
    if let Some(account) = services::service_account(identity, cluster) {
        writer.apply(namespace, &account).await?;
    }
    if let Some(authority) = &material.authority {
        writer.apply(namespace, &secrets::authority_bundle(identity, authority)).await?;
    }
    let known = observed.config.as_ref().map_or("", |stored| stored.known.as_str());
    let known = match observed.client_certificate() {
        Some(chain) => trust::remember(&chain, known)?,
        None => String::new(),
    };
    let mut config = secrets::config(identity, &rendered.text, &known, (&wanted.hash, &wanted.restart_hash));
    // Outdated pods still mount the keys after ServiceAccount login is turned off.
    if let Some(keys) = material.token_keys.as_ref().or(observed.token_keys.as_ref()) {
        config.data.get_or_insert_default().extend(secrets::data([(files::TOKEN_KEYS, keys)]));
    }
    for (name, text) in &rendered.files {
        config.data.get_or_insert_default().extend(secrets::data([(name, text)]));
    }
    for (name, ca) in observed.remotes.gateway_cas() {
        config.data.get_or_insert_default().extend(secrets::data([(&name, ca)]));
    }
    writer.apply(namespace, &config).await?;
    writer.apply(namespace, &services::headless(identity, cluster)).await?;
    writer.apply(namespace, &services::client(identity, cluster)).await?;
    let image = image(cluster, pass.context);
    let claims = observed.claims_in_use(cluster.spec.replicas);
    let claim_size = pass.volume().map(|volume| expansion::template_size(&claims, &volume));
    let inputs = stateful_set::Inputs {
        replicas: scale.replicas,
        image: &image,
        restart_hash: &wanted.restart_hash,
        tls: &material.tls,
        claim_size: claim_size.as_deref(),
        openshift: pass.context.settings.openshift == Some(true),
    };
    let wanted = stateful_set::build(identity, cluster, &inputs);
    match &observed.stateful_set {
        Some(live) if live.metadata.deletion_timestamp.is_some() => Ok(None),
        Some(live) if expansion::needs_new_stateful_set(live, &wanted) => {
            tracing::info!(cluster = identity.name, "recreating the StatefulSet without restarting its pods");
            writer.replace_stateful_set(namespace, live).await?;
            Ok(None)
        }
        _ => writer.apply(namespace, &wanted).await.map(Some),
    }
}

/// The image that servers of a cluster should run.
#[must_use]
pub fn image(cluster: &NatsCluster, context: &Context) -> String {
    let named = cluster.spec.image.as_ref().and_then(crd::nats_cluster::pod::Image::reference);
    named.unwrap_or_else(|| context.settings.nats_image.clone())
}

/// Writes the PodDisruptionBudget. Evictions are allowed while all `size` servers are up to date and healthy.
async fn budget(pass: &Pass<'_>, observed: &Observed, size: i32, shrinking: bool) -> Result<(), Error> {
    let (writer, identity) = (&pass.context.writer, pass.identity);
    let revision = observed.revision();
    let settled = server::count(&observed.servers, |server| {
        server.is_ready() && revision.as_ref() == Some(&server.revision)
    });
    let healthy = observed.raft.as_ref().is_none_or(|health| health.state == State::AllCurrent);
    let destroys_volume = observed.servers.iter().any(|server| server.volume_deleted);
    // For a single server, a budget of zero would block node drains forever.
    let may_evict = !destroys_volume && (size <= 1 || (!shrinking && settled == size && healthy));
    match policies::disruption_budget(identity, pass.cluster, may_evict) {
        Some(budget) => writer.apply(&identity.namespace, &budget).await.map(|_| ()),
        None => writer.delete::<PodDisruptionBudget>(identity, &identity.name).await,
    }
}

/// Writes the hash on the pods, which makes their kubelets refresh the mounted files.
async fn annotate_pods(pass: &Pass<'_>, observed: &mut Observed, wanted: &Wanted) -> Result<(), Error> {
    for server in observed.servers.iter_mut().filter(|server| !server.stopping) {
        if server.annotated_hash.as_deref() == Some(wanted.hash.as_str()) {
            continue;
        }
        let writer = &pass.context.writer;
        let namespace = &pass.identity.namespace;
        writer.annotate_pod(namespace, &server.pod, annotation::CONFIG_HASH, &wanted.hash).await?;
        server.annotated_hash = Some(wanted.hash.clone());
    }
    Ok(())
}

/// Takes the next step of a replacement of pods. True when a pod was sent away.
async fn roll(pass: &Pass<'_>, observed: &Observed, size: i32, outcome: &mut Outcome) -> Result<bool, Error> {
    let expected: Vec<String> = (0..size).map(|ordinal| pass.identity.pod(ordinal)).collect();
    let Some(revision) = outcome.revision.clone() else {
        outcome.step = Some(Step::Wait { waiting_for: "the StatefulSet controller".to_owned() });
        return Ok(false);
    };
    let update = &pass.cluster.spec.update;
    let step = plan::next(&Rollout {
        revision: &revision,
        expected: &expected,
        servers: &observed.servers,
        jetstream: pass.cluster.jetstream().is_some(),
        raft: observed.raft.as_ref(),
        ephemeral: pass.cluster.spec.storage.ephemeral.is_some(),
        strategy: update.strategy,
        forced: pass.cluster.annotation(annotation::FORCE_ROLLOUT),
        settle: signed("update.settle", &update.settle)?,
        ready_timeout: signed("update.readyTimeout", &update.ready_timeout)?,
        now: pass.now,
    });
    outcome.step = Some(step.clone());
    let Step::Restart { pod, uid, forced } = step else {
        return Ok(false);
    };
    pass.context.writer.delete_pod(&pass.identity.namespace, &pod, &uid).await?;
    let why = if forced { "forced by annotation" } else { "it is out of date" };
    tracing::info!(cluster = pass.identity.name, pod, forced, "replacing a pod");
    let note = format!("replacing {pod}: {why}");
    pass.pod_event(EventType::Normal, "PodRestarting", &pod, note).await;
    Ok(true)
}

fn signed(field: &'static str, text: &crd::common::Duration) -> Result<SignedDuration, Error> {
    let duration = text.parse().map_err(|source| SpecError::Duration { field, source })?;
    Ok(SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX))
}

/// Reloads the servers that run another configuration, one after another, and stops at the first that does not prove it.
async fn reload_servers(
    pass: &Pass<'_>,
    observed: &mut Observed,
    wanted: &Wanted,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let Some(access) = Access::new(pass.identity, pass.cluster, observed)? else {
        return Ok(());
    };
    loop {
        let progress = reload::next(&observed.servers, &wanted.hash, &wanted.restart_hash);
        outcome.reload = Some(progress.clone());
        let reload::Progress::Reload { pod } = progress else {
            return Ok(());
        };
        let Some(server) = observed.servers.iter_mut().find(|server| server.pod == pod) else {
            return Ok(());
        };
        let Some(target) = access.target(server) else {
            return Ok(());
        };
        let answer = system::reload(&target).await;
        if let Ok(Reloaded::Done(report)) = &answer {
            server.report = Some(Report::clone(report));
        }
        let proved = server.runs(&wanted.hash);
        let word = match &answer {
            Ok(Reloaded::Refused(_)) => "refused",
            _ if proved => "applied",
            _ => "failed",
        };
        let labels = [pass.identity.namespace.as_str(), pass.identity.name.as_str(), word];
        pass.context.metrics.reloads.with_label_values(&labels).inc();
        match answer {
            Ok(Reloaded::Done(_)) if proved => {
                tracing::info!(
                    cluster = pass.identity.name,
                    pod,
                    hash = wanted.hash,
                    "server reloaded its configuration"
                );
                outcome.reloaded = true;
            }
            // The file has not reached the pod yet.
            Ok(Reloaded::Done(_)) => return Ok(()),
            Ok(Reloaded::Refused(text)) => {
                outcome.refused = Some((pod, text));
                return Ok(());
            }
            Err(error) => {
                tracing::debug!(pod, %error, "a server did not answer the reload");
                return Ok(());
            }
        }
    }
}

/// Writes the status and the events of what changed, and says when to look again.
async fn report(pass: &Pass<'_>, observed: &Observed, outcome: Outcome) -> Result<Action, Error> {
    let old = pass.cluster.status.clone().unwrap_or_default();
    let image = image(pass.cluster, pass.context);
    let (status, transitions) = status::build(pass, observed, &outcome, &image);
    status::record_metrics(pass, &status);
    if Some(&status) != pass.cluster.status.as_ref() {
        pass.context.writer.status(pass.cluster, &status).await?;
    }
    for server in status.servers.iter().filter(|server| server.last_oom_kill.is_some()) {
        if !old.servers.iter().any(|old| old.pod == server.pod && old.last_oom_kill == server.last_oom_kill) {
            let note = format!(
                "{} was killed for exceeding its memory limit: raise resources.limits.memory",
                server.pod
            );
            pass.pod_event(EventType::Warning, "OOMKilled", &server.pod, note).await;
        }
    }
    let progressing = crd::conditions::find(&status.conditions, "Progressing").map_or("", |it| &it.reason);
    for finding in transitions.iter().filter(|finding| !events::is_part_of_creation(finding, progressing)) {
        let before = crd::conditions::find(&old.conditions, finding.type_);
        // The first configuration comes with the first start, not with a reload.
        if finding.reason == "Applied"
            && old.config.as_ref().is_none_or(|config| config.applied_hash.is_none())
        {
            continue;
        }
        if let Some(event) = events::of_transition(before, finding) {
            events::publish(pass.context, pass.cluster, &event).await;
        }
    }
    for event in links::status::transitions(&old.links, &status.links) {
        events::publish(pass.context, pass.cluster, &event).await;
    }
    next_action(pass, outcome, &status)
}

fn next_action(pass: &Pass<'_>, outcome: Outcome, status: &NatsClusterStatus) -> Result<Action, Error> {
    let links = crd::conditions::find(&status.conditions, links::status::CONDITION);
    let longest = if links.is_some_and(|it| it.status == "False") { LINK_DOWN } else { IDLE };
    let idle = outcome.wake_at.map_or(longest, |at| {
        Duration::try_from(at.duration_since(pass.now)).unwrap_or_default().clamp(ROTATION_STEP, longest)
    });
    match outcome.error {
        Some(error) if error.stalled_reason().is_none() => Err(error),
        Some(_) => Ok(Action::requeue(IDLE)),
        // A person has to act, and the watches tell when that happened; asking a server again and again helps nobody.
        None if outcome.refused.is_some() => Ok(Action::requeue(IDLE)),
        None if matches!(outcome.step, Some(Step::Stalled { .. } | Step::Approve { .. })) => {
            Ok(Action::requeue(IDLE))
        }
        None if matches!(outcome.membership, Some(Change::Blocked(_)))
            && outcome.step == Some(Step::Done) =>
        {
            Ok(Action::requeue(BLOCKED))
        }
        None if outcome.membership.is_some() => Ok(Action::requeue(BUSY)),
        None if status::is_settled(status) => Ok(Action::requeue(idle)),
        None => Ok(Action::requeue(BUSY)),
    }
}
