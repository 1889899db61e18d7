//! Chooses the next step for a stream or consumer. Pure.

use std::collections::BTreeMap;

use api::Time;
use api::jetstream::consumer::{
    self, ConsumerConfig, ConsumerInfo, DeliverPolicy, Extension, KeyRule, KeyRules,
};
use api::jetstream::limits::AccountView;
use api::jetstream::metadata as level;
use api::jetstream::stream::{self, StreamConfig, StreamInfo};
use crd::conditions::Reason;
use crd::jetstream::metadata::{OWNER, START};
use crd::jetstream::options::{AdoptionPolicy, DriftPolicy, RecreatePolicy, UpdateStrategy};
use serde::Serialize;

use super::compare::{Change, changes};
use super::desired::{any_account, any_server};
use super::owner::{Mark, Ownership};

/// The resource's policies and history.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The resource's owner mark; `None` if marks are disabled.
    pub mark: Option<Mark>,
    /// Whether to adopt an unmanaged stream or consumer.
    pub adoption: AdoptionPolicy,
    /// How to handle changes made on the server.
    pub drift: DriftPolicy,
    /// Whether to create it again after it has vanished.
    pub recreate: RecreatePolicy,
    /// Whether updates are forbidden.
    pub prevent_update: bool,
    /// How to handle changes to immutable fields.
    pub strategy: UpdateStrategy,
    /// Whether deletion is forbidden while messages remain.
    pub protected: bool,
    /// Whether the spec has changed since it was last applied.
    pub spec_changed: bool,
    /// Whether the status records that it existed.
    pub existed: bool,
    /// Whether the resource in its owner mark is gone.
    pub abandoned: bool,
    /// Whether the resource was ever applied. Without owner marks, this decides ownership.
    pub applied: bool,
    /// The fields that the server overrode in an accepted update.
    pub kept: Vec<Change>,
}

/// A configuration with metadata.
pub trait Config: Serialize + Clone {
    /// What recreating it does to its data.
    const RECREATION: &str;
    /// Why it may not be recreated while it is not empty.
    const NOT_EMPTY: &str;

    /// Whether it is sealed, which a new stream cannot be.
    fn is_sealed(&self) -> bool {
        false
    }
    /// Its metadata.
    fn metadata(&self) -> &BTreeMap<String, String>;
    /// Its metadata, mutably.
    fn metadata_mut(&mut self) -> &mut BTreeMap<String, String>;
}

impl Config for StreamConfig {
    const RECREATION: &str = "deletes the stored data";
    const NOT_EMPTY: &str = "messages would be lost";

    fn is_sealed(&self) -> bool {
        self.sealed
    }

    fn metadata(&self) -> &BTreeMap<String, String> {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut BTreeMap<String, String> {
        &mut self.metadata
    }
}

impl Config for ConsumerConfig {
    const RECREATION: &str = "keeps the messages, but may deliver some of them again";
    const NOT_EMPTY: &str = "the consumer has unprocessed messages";

    fn metadata(&self) -> &BTreeMap<String, String> {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut BTreeMap<String, String> {
        &mut self.metadata
    }
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<C> {
    /// The server matches the spec.
    Nothing,
    /// Create it.
    Create(Box<C>),
    /// Update it.
    Update(Box<C>),
    /// Delete it, so that the next reconcile creates it.
    Recreate,
    /// Leave the drift, as the policy says.
    Leave,
    /// The user has to act. This is the reason of `Stalled`.
    Refuse(Reason),
    /// Pause delivery until then. The zero time resumes it.
    Pause(Time),
}

/// A step with its explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan<C> {
    /// What to do.
    pub step: Step<C>,
    /// Why, in a sentence without a full stop.
    pub reason: String,
    /// Fields that differ.
    pub changes: Vec<Change>,
    /// Whether the step adopts an unmanaged stream or consumer.
    pub adopts: bool,
}

impl<C> Plan<C> {
    fn new(step: Step<C>, reason: impl Into<String>, changes: Vec<Change>) -> Self {
        Self { step, reason: reason.into(), changes, adopts: false }
    }

    /// One word for the status.
    #[must_use]
    pub fn action(&self) -> &'static str {
        match &self.step {
            Step::Nothing | Step::Leave | Step::Refuse(_) => "None",
            Step::Create(_) => "Create",
            Step::Update(_) if self.adopts => "Adopt",
            Step::Update(_) => "Update",
            Step::Recreate => "Recreate",
            Step::Pause(until) if until.is_zero() => "Resume",
            Step::Pause(_) => "Pause",
        }
    }

    /// Whether the step writes to the server.
    #[must_use]
    pub const fn writes(&self) -> bool {
        matches!(self.step, Step::Create(_) | Step::Update(_) | Step::Recreate | Step::Pause(_))
    }
}

/// Removes the metadata that servers add.
fn without_server_entries(metadata: &mut BTreeMap<String, String>) {
    level::remove_all(metadata);
    metadata.retain(|key, _| !key.starts_with("_nats."));
}

/// The server's configuration, normalized for comparison with a spec.
#[must_use]
pub fn normal_stream(config: &StreamConfig) -> StreamConfig {
    let mut config = stream::with_defaults(config, &any_server());
    if config.sealed {
        stream::seal(&mut config);
    }
    without_server_entries(&mut config.metadata);
    config
}

/// The update request that results in this configuration. Servers validate a request before they seal it.
#[must_use]
pub fn stream_request(config: &StreamConfig) -> StreamConfig {
    StreamConfig { sealed: config.sealed, ..stream::unsealed(config.clone()) }
}

/// The next step for a stream.
#[must_use]
pub fn stream(desired: &StreamConfig, observed: Option<&StreamInfo>, rules: &Rules) -> Plan<StreamConfig> {
    let Some(info) = observed else {
        if desired.sealed {
            let text = "a new stream cannot be sealed: remove sealed, and set it once the stream exists";
            return Plan::new(Step::Refuse(Reason::InvalidSpec), text, Vec::new());
        }
        return absent(desired, rules, "the server has no such stream");
    };
    let present = normal_stream(&info.config);
    let mut wanted = desired.clone();
    // This field applies only at creation.
    wanted.first_seq = present.first_seq;
    if wanted.mirror.is_some() && !wanted.mirror_direct {
        // Servers copy it from the origin.
        wanted.mirror_direct = present.mirror_direct;
    }
    let (streams, limits) = (BTreeMap::new(), any_account());
    let account = AccountView { streams: &streams, limits: &limits };
    let validate = |wanted: &StreamConfig| {
        let judged =
            stream::validate_update(&present, &stream_request(wanted), &any_server(), &account, false);
        judged.map_err(|error| error.description)
    };
    // Sealing changes other fields too, so the comparison uses the server's result.
    if wanted.sealed {
        stream::seal(&mut wanted);
    }
    let found = Found { present: &present, wanted, is_empty: info.state.messages == 0 };
    let mut plan = existing(found, rules, validate);
    if let Step::Update(next) = &mut plan.step
        && next.num_replicas != present.num_replicas
        && next.placement != present.placement
    {
        // Servers refuse to move and to scale at once.
        next.placement.clone_from(&present.placement);
        plan.reason.push_str(", replicas before placement");
    }
    plan
}

/// The start position as text, which a recreated consumer keeps in its metadata.
#[must_use]
pub fn start_text(config: &ConsumerConfig) -> String {
    match (config.opt_start_seq, config.opt_start_time) {
        (0, None) => config.deliver_policy.as_str().to_owned(),
        (0, Some(time)) => format!("{}:{time}", config.deliver_policy),
        (sequence, _) => format!("{}:{sequence}", config.deliver_policy),
    }
}

/// The start position from the spec that first created the consumer.
fn asked_start(present: &ConsumerConfig) -> String {
    present.metadata.get(START).cloned().unwrap_or_else(|| start_text(present))
}

/// The sequence at which a recreated consumer resumes; `None` to start as the spec says.
#[must_use]
pub fn resume_at(wanted: &ConsumerConfig, info: &ConsumerInfo, preserve: bool) -> Option<u64> {
    let present = info.config.as_ref()?;
    let moved = info.ack_floor.stream_seq > 0;
    (preserve && moved && asked_start(present) == start_text(wanted)).then(|| info.ack_floor.stream_seq + 1)
}

/// The server's configuration, normalized for comparison with a spec.
#[must_use]
pub fn normal_consumer(config: &ConsumerConfig, of: &StreamConfig) -> ConsumerConfig {
    let limits = api::jetstream::account::Limits::UNLIMITED;
    let mut config = consumer::with_defaults(config, of, &any_server(), &limits);
    without_server_entries(&mut config.metadata);
    // A client may have set an option as metadata, which then only repeats the field.
    for option in Extension::ALL {
        if option.is_set(&config) {
            config.metadata.remove(option.key());
        }
    }
    config.pause_until = None;
    if config.name.is_empty() {
        config.name.clone_from(&config.durable_name);
    }
    config
}

/// What key rules mean, whatever their spacing and the order of their settings. `None` if they are invalid.
fn meaning(key_rules: &str) -> Option<Vec<KeyRule>> {
    let rules: KeyRules = key_rules.parse().ok()?;
    Some(rules.all().iter().map(|rule| KeyRule { text: String::new(), ..rule.clone() }).collect())
}

/// The input of a consumer's plan.
pub struct ConsumerFacts<'a> {
    /// The desired configuration, with the stream's defaults.
    pub desired: &'a ConsumerConfig,
    /// The desired end of a pause.
    pub pause_until: Option<Time>,
    /// Its stream.
    pub stream: &'a StreamConfig,
    /// The consumer on the server.
    pub observed: Option<&'a ConsumerInfo>,
    /// The sequence at which to resume, if it has to be created.
    pub resume_at: Option<u64>,
    /// The present.
    pub now: Time,
}

/// The next step for a consumer.
#[must_use]
pub fn consumer(facts: &ConsumerFacts<'_>, rules: &Rules) -> Plan<ConsumerConfig> {
    let Some((info, config)) = facts.observed.and_then(|info| Some((info, info.config.as_ref()?))) else {
        let mut wanted = facts.desired.clone();
        // A work queue allows no start position, and needs none: it holds only what is unacknowledged.
        if let Some(sequence) =
            facts.resume_at.filter(|_| facts.stream.retention != stream::Retention::WorkQueue)
        {
            wanted.metadata.insert(START.to_owned(), start_text(facts.desired));
            wanted.deliver_policy = DeliverPolicy::ByStartSequence;
            (wanted.opt_start_seq, wanted.opt_start_time) = (sequence, None);
        }
        wanted.pause_until = facts.pause_until.filter(|until| *until > facts.now);
        return absent(&wanted, rules, "the stream has no such consumer");
    };
    let present = normal_consumer(config, facts.stream);
    let mut wanted = facts.desired.clone();
    if present.metadata.get(START).is_some_and(|start| *start == start_text(&wanted)) {
        wanted.deliver_policy = present.deliver_policy;
        (wanted.opt_start_seq, wanted.opt_start_time) = (present.opt_start_seq, present.opt_start_time);
        wanted.metadata.insert(START.to_owned(), asked_start(&present));
    }
    if wanted.key_rules != present.key_rules && meaning(&wanted.key_rules) == meaning(&present.key_rules) {
        wanted.key_rules.clone_from(&present.key_rules);
    }
    let validate = |wanted: &ConsumerConfig| {
        // The server's error suggests a metadata key, which is reserved in a Consumer.
        if let Some(fixed) = Extension::changed_fixed(&present, wanted) {
            let (old, new) = (fixed.value(&present), fixed.value(wanted));
            return Err(format!("{} cannot change from \"{old}\" to \"{new}\"", fixed.crd_field()));
        }
        // Only the server knows whether a push consumer has a subscriber.
        consumer::validate_update(&present, wanted, |_| false)
            .map(|()| wanted.clone())
            .map_err(|error| error.description)
    };
    let is_empty = info.num_pending == 0 && info.num_ack_pending == 0;
    let plan = existing(Found { present: &present, wanted, is_empty }, rules, validate);
    if plan.step != Step::Nothing {
        return plan;
    }
    pause(facts, config, info.paused, rules).unwrap_or(plan)
}

/// Pausing and resuming have their own request.
fn pause(
    facts: &ConsumerFacts<'_>,
    present: &ConsumerConfig,
    is_paused: bool,
    rules: &Rules,
) -> Option<Plan<ConsumerConfig>> {
    let is_spec_change = rules.spec_changed && !rules.prevent_update;
    if rules.drift != DriftPolicy::Correct && !is_spec_change {
        return None;
    }
    match facts.pause_until.filter(|until| *until > facts.now) {
        Some(until) if present.pause_until != Some(until) => Some(Plan::new(
            Step::Pause(until),
            format!("delivery should be paused until {until}"),
            Vec::new(),
        )),
        None if is_paused => {
            Some(Plan::new(Step::Pause(Time::ZERO), "delivery should be resumed", Vec::new()))
        }
        _ => None,
    }
}

fn absent<C: Config>(desired: &C, rules: &Rules, reason: &str) -> Plan<C> {
    if rules.existed && rules.recreate == RecreatePolicy::Never {
        let text = format!(
            "{reason} any more, and recreatePolicy is Never: restore it, or set recreatePolicy to Always"
        );
        return Plan::new(Step::Refuse(Reason::NotRecreated), text, Vec::new());
    }
    if rules.existed && rules.drift != DriftPolicy::Correct && !rules.prevent_update {
        let text = format!("{reason} any more, and driftPolicy is not Correct");
        return Plan::new(Step::Leave, text, Vec::new());
    }
    Plan::new(Step::Create(Box::new(marked(desired, rules))), reason, Vec::new())
}

fn marked<C: Config>(config: &C, rules: &Rules) -> C {
    let mut config = config.clone();
    if let Some(mark) = &rules.mark {
        config.metadata_mut().insert(OWNER.to_owned(), mark.to_string());
    }
    config
}

struct Found<'a, C> {
    present: &'a C,
    wanted: C,
    is_empty: bool,
}

fn existing<C: Config>(
    found: Found<'_, C>,
    rules: &Rules,
    validate: impl Fn(&C) -> Result<C, String>,
) -> Plan<C> {
    let Found { present, wanted, is_empty } = found;
    let ownership = match rules.mark.as_ref().map(|mark| mark.ownership(present.metadata())) {
        None if rules.applied => Ownership::Ours,
        None => Ownership::Unmarked,
        Some(Ownership::Other(_)) if rules.abandoned => Ownership::Unmarked,
        Some(ownership) => ownership,
    };
    let changes = differences(present, &wanted, rules);
    if let Some(plan) = foreign(&ownership, rules, &changes) {
        return plan;
    }
    let unmarked = ownership != Ownership::Ours;
    // The owner mark lets `Recreate` delete the data, so it needs a spec that can be applied as an update.
    let is_adoptable = || validate(&marked(&wanted, rules)).is_ok();
    // The mark of a resource that is gone would have the data reported as retained, so even `preventUpdate` replaces it.
    if rules.prevent_update && unmarked && rules.mark.is_some() && present.metadata().contains_key(OWNER) {
        let mut next = marked(present, rules);
        next.metadata_mut().retain(|key, _| key != OWNER || is_adoptable());
        if validate(&next).is_ok() {
            return new_mark(next, "replacing the owner mark");
        }
    }
    if changes.is_empty() && (!unmarked || rules.mark.is_none() || rules.prevent_update) {
        let kept: Vec<String> = rules.kept.iter().map(ToString::to_string).collect();
        let reason = match kept.is_empty() {
            true => "the server matches the spec".to_owned(),
            false => format!("the spec was applied, but the server overrode {}", kept.join(", ")),
        };
        return Plan::new(Step::Nothing, reason, changes);
    }
    // A client that declares the whole configuration removes the owner mark along with the settings.
    let adopts = unmarked && (!rules.applied || rules.spec_changed || changes.is_empty());
    if rules.drift != DriftPolicy::Correct && (rules.prevent_update || !adopts && !rules.spec_changed) {
        let next = marked(present, rules);
        if unmarked && !rules.prevent_update && is_adoptable() && validate(&next).is_ok() {
            return new_mark(next, "restoring the owner mark");
        }
        let why = if rules.prevent_update { "preventUpdate is true" } else { "driftPolicy is not Correct" };
        return Plan::new(Step::Leave, format!("the server differs from the spec, and {why}"), changes);
    }
    let next = marked(&wanted, rules);
    match validate(&next) {
        Ok(_) => {
            let reason = match (adopts, changes.is_empty()) {
                (true, true) => "adopting the existing configuration".to_owned(),
                (true, false) => "adopting and updating the existing configuration".to_owned(),
                (false, _) if rules.spec_changed => "the spec changed".to_owned(),
                (false, _) => "the configuration was changed on the server".to_owned(),
            };
            Plan { adopts, ..Plan::new(Step::Update(Box::new(next)), reason, changes) }
        }
        // Some sealed streams accept no update at all, not even that of the owner mark.
        Err(_) if changes.is_empty() => Plan::new(Step::Nothing, "the server matches the spec", changes),
        Err(text) if wanted.is_sealed() => {
            let text =
                format!("{text}: restore the old value, because a stream cannot be recreated as sealed");
            Plan::new(Step::Refuse(Reason::ImmutableChange), text, changes)
        }
        Err(text) => immutable_change(&text, &ownership, rules, is_empty, changes),
    }
}

fn new_mark<C>(config: C, reason: &str) -> Plan<C> {
    Plan { adopts: true, ..Plan::new(Step::Update(Box::new(config)), reason, Vec::new()) }
}

/// The changed fields, without the owner mark and the fields that the server overrides.
fn differences<C: Config>(present: &C, wanted: &C, rules: &Rules) -> Vec<Change> {
    let mut present = present.clone();
    present.metadata_mut().remove(OWNER);
    let mut found = changes(&present, wanted);
    found.retain(|change| !rules.kept.contains(change));
    found
}

/// Refuses to touch a stream or consumer that has another owner or may not be adopted.
fn foreign<C>(ownership: &Ownership, rules: &Rules, changes: &[Change]) -> Option<Plan<C>> {
    let refuse = |text: String| Some(Plan::new(Step::Refuse(Reason::OwnedByOther), text, changes.to_vec()));
    match (ownership, rules.adoption) {
        (Ownership::Other(other), _) => refuse(format!(
            "this name is already managed by {other}: delete one of the two resources, which keeps the data, or choose another name"
        )),
        (Ownership::Elsewhere(cluster), _) => refuse(format!(
            "this name is managed from another Kubernetes cluster ({cluster}): choose another name, or, if its resource there is gone, remove {OWNER} from the metadata or set the chart value clusterId to that id"
        )),
        (Ownership::Unmarked, AdoptionPolicy::Never) => refuse(
            "this name already exists on the server, and adoptionPolicy is Never: choose another name, or set adoptionPolicy to Adopt"
                .to_owned(),
        ),
        (Ownership::Unmarked, AdoptionPolicy::IfMatching) if !changes.is_empty() => refuse(
            "this name exists with a different configuration, and adoptionPolicy is IfMatching: make the spec match, or set adoptionPolicy to Adopt"
                .to_owned(),
        ),
        _ => None,
    }
}

/// A change that cannot be made in place.
fn immutable_change<C: Config>(
    text: &str,
    ownership: &Ownership,
    rules: &Rules,
    is_empty: bool,
    changes: Vec<Change>,
) -> Plan<C> {
    let refuse = |stalled: Reason, hint: &str| {
        Plan::new(Step::Refuse(stalled), format!("{text}: {hint}"), changes.clone())
    };
    match rules.strategy {
        UpdateStrategy::InPlace => refuse(
            Reason::ImmutableChange,
            &format!("restore the old value, or set updateStrategy to Recreate, which {}", C::RECREATION),
        ),
        _ if *ownership != Ownership::Ours => refuse(
            Reason::ImmutableChange,
            "an unmanaged stream or consumer is never recreated: make the spec match first",
        ),
        UpdateStrategy::RecreateIfEmpty if !is_empty => refuse(
            Reason::ImmutableChange,
            &format!("{}, and updateStrategy is RecreateIfEmpty", C::NOT_EMPTY),
        ),
        UpdateStrategy::Recreate if rules.protected && !is_empty => {
            refuse(Reason::Protected, &format!("{}, and deletionProtection is NonEmpty", C::NOT_EMPTY))
        }
        UpdateStrategy::Recreate | UpdateStrategy::RecreateIfEmpty => {
            Plan::new(Step::Recreate, format!("{text}, so it is being recreated"), changes)
        }
    }
}

/// The step for a deleted resource with `deletionPolicy: Delete`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// It no longer exists.
    Gone,
    /// Delete it.
    Delete,
    /// Keep it, because it has this other owner.
    Foreign(String),
    /// It is not empty and protected.
    Protected,
}

/// The deletion policies of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeletionRules {
    /// Whether to keep it while it is not empty.
    pub protected: bool,
    /// Whether the resource was ever applied. Deleting one that never was leaves an existing stream alone.
    pub managed: bool,
}

/// Plans a deletion. `observed` is the metadata on the server, with whether the stream or consumer is empty.
#[must_use]
pub fn removal(
    observed: Option<(&BTreeMap<String, String>, bool)>,
    mark: Option<&Mark>,
    adoption: AdoptionPolicy,
    rules: DeletionRules,
) -> Removal {
    let Some((metadata, is_empty)) = observed else { return Removal::Gone };
    let ownership = mark.map_or(Ownership::Unmarked, |mark| mark.ownership(metadata));
    let adopted = rules.managed && (mark.is_none() || adoption == AdoptionPolicy::Adopt);
    match ownership {
        Ownership::Other(other) => return Removal::Foreign(other),
        Ownership::Elsewhere(_) => {
            return Removal::Foreign("a resource in another Kubernetes cluster".to_owned());
        }
        Ownership::Unmarked if !adopted => return Removal::Foreign("no resource".to_owned()),
        Ownership::Former if !rules.managed => {
            return Removal::Foreign("an earlier resource of this name".to_owned());
        }
        _ => {}
    }
    if rules.protected && !is_empty { Removal::Protected } else { Removal::Delete }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
