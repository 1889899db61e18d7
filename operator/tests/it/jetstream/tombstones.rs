//! What remains of a tool's streams and consumers in each order in which tools apply, prune, wait and roll back.

use std::sync::Arc;

use ::crd::annotation::DELETION_OVERRIDE;
use ::crd::jetstream::metadata::OWNER;
use ::crd::jetstream::{Account, Consumer, Stream};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use operator::context::Context;
use operator::kubernetes::writer::Failpoint;
use operator::metrics::Metrics;
use operator::settings::Settings;
use serde_json::{Value, json};

use super::pruning::{LONG, SHORT, assert_never_stalled, messages, prune, start_operator, sync, world};
use super::{
    account, apply, consumer, delete, merged, message, stream, until_account, until_gone, until_ready,
    until_says,
};
use crate::lifecycle::event_reasons;
use crate::support::broker::{Broker, Person};
use crate::support::world::{World, settings};
use crate::support::{apiserver, policy, until};

const DELETING: (&str, &str, &str) = ("Ready", "False", "Deleting");

/// A step of a tool. Each waits for its end, unless it is `Apply…`. The argument is the suffix of the resource's name.
#[derive(Clone, Copy, Debug)]
enum Step {
    ApplyStream(&'static str),
    ApplyConsumer(&'static str),
    PruneStream(&'static str),
    PruneConsumer(&'static str),
}
use Step::{ApplyConsumer, ApplyStream, PruneConsumer, PruneStream};

/// Each order begins with the resources `a`, and ends with those of this suffix.
const ORDERS: [(&[Step], &str); 8] = [
    // A rename by Flux, which prunes in reverse order.
    (&[ApplyConsumer("b"), ApplyStream("b"), PruneStream("a"), PruneConsumer("a")], "b"),
    // A rename by Helm, or by Argo CD with `PruneLast`.
    (&[ApplyConsumer("b"), ApplyStream("b"), PruneConsumer("a"), PruneStream("a")], "b"),
    // Its rollback.
    (
        &[
            ApplyConsumer("b"),
            ApplyStream("b"),
            PruneConsumer("a"),
            PruneStream("a"),
            ApplyConsumer("a"),
            ApplyStream("a"),
            PruneConsumer("b"),
            PruneStream("b"),
        ],
        "a",
    ),
    // A rename by Argo CD, which prunes first, in one wave or several.
    (&[PruneConsumer("a"), PruneStream("a"), ApplyStream("b"), ApplyConsumer("b")], "b"),
    (&[PruneStream("a"), ApplyStream("b"), PruneConsumer("a"), ApplyConsumer("b")], "b"),
    (&[PruneConsumer("a"), ApplyConsumer("b"), PruneStream("a"), ApplyStream("b")], "b"),
    // An uninstall and install, or a prune by mistake and its rollback.
    (&[PruneConsumer("a"), PruneStream("a"), ApplyConsumer("a"), ApplyStream("a")], "a"),
    (&[PruneStream("a"), PruneConsumer("a"), ApplyStream("a"), ApplyConsumer("a")], "a"),
];

/// A stream with two messages, of which its consumer `c` has delivered one.
struct Application<'a> {
    world: &'a World,
    person: &'a Person,
    name: String,
    stream: Value,
    consumer: Value,
}

impl<'a> Application<'a> {
    async fn new(world: &'a World, person: &'a Person, name: &str, fields: [Value; 2]) -> Self {
        let [of_stream, of_consumer] = fields;
        let (stream, consumer) = (stream(name, of_stream), consumer(name, "c", of_consumer));
        let own = Self { world, person, name: name.to_owned(), stream, consumer };
        own.take(ApplyStream("a")).await;
        own.take(ApplyConsumer("a")).await;
        own.until_ready("a").await;
        for _ in 0..2 {
            person.publish(&format!("{name}.job")).await;
        }
        person.take(name, "c").await;
        own
    }

    async fn take(&self, step: Step) {
        let name = |suffix| format!("{}-{suffix}", self.name);
        match step {
            ApplyStream(suffix) => sync::<Stream>(self.world, &name(suffix), &self.stream).await,
            ApplyConsumer(suffix) => sync::<Consumer>(self.world, &name(suffix), &self.consumer).await,
            PruneStream(suffix) => delete::<Stream>(self.world, &name(suffix)).await,
            PruneConsumer(suffix) => delete::<Consumer>(self.world, &name(suffix)).await,
        }
    }

    async fn until_ready(&self, suffix: &str) {
        until_ready::<Stream>(self.world, &format!("{}-{suffix}", self.name)).await;
        until_ready::<Consumer>(self.world, &format!("{}-{suffix}", self.name)).await;
    }

    /// The stream's messages and the consumer's deliveries.
    async fn state(&self) -> (Option<u64>, Option<u64>) {
        let consumer = self.person.js().consumer(&self.name, "c").await.unwrap();
        (messages(self.person, &self.name).await, consumer.map(|info| info.delivered.consumer_seq))
    }
}

#[tokio::test]
async fn only_the_same_name_with_delete_starts_empty() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    for policy in ["Delete", "Retain"] {
        for retention in ["limits", "interest", "workqueue"] {
            let run = async |(number, (steps, last)): (usize, (&[Step], &str))| {
                let name = format!("{}-{retention}-{number}", policy.to_lowercase());
                let fields = json!({ "deletionPolicy": policy, "retention": retention });
                let application = Application::new(&world, &person, &name, [fields, json!({})]).await;
                for (at, step) in steps.iter().enumerate() {
                    // A tool ends one deployment before it begins the next.
                    if at == 4 {
                        application.until_ready("b").await;
                    }
                    application.take(*step).await;
                }
                application.until_ready(last).await;
                let is_reinstall = steps.len() == 4 && last == "a";
                let expected = if is_reinstall && policy == "Delete" { (0, 0) } else { (2, 1) };
                assert_eq!(
                    application.state().await,
                    (Some(expected.0), Some(expected.1)),
                    "{name}: {steps:?}"
                );
                let reasons = event_reasons(&world, &format!("{name}-{last}")).await;
                assert!(!reasons.iter().any(|own| own == "ConsumerVanished"), "{name}: {reasons:?}");
            };
            join_all(ORDERS.into_iter().enumerate().map(run)).await;
        }
    }
}

#[tokio::test]
async fn a_consumer_stays_only_with_a_stream_that_outlives_its_resource() {
    let (world, broker) = world(SHORT).await;
    let person = broker.person("a");
    let (retain, protect) =
        (json!({ "deletionPolicy": "Retain" }), json!({ "deletionProtection": "NonEmpty" }));
    let cases = [
        ("retained", &retain, json!({}), true, (Some(2), Some(1))),
        ("protected", &protect, json!({}), true, (Some(2), Some(1))),
        ("explicit", &retain, json!({ "deletionPolicy": "Delete" }), true, (Some(0), None)),
        ("alone", &retain, json!({}), false, (Some(0), None)),
        ("deleted", &json!({}), json!({}), true, (None, None)),
    ];
    let runs = cases.into_iter().map(async |(name, of_stream, of_consumer, is_stream_pruned, expected)| {
        let of_stream = merged(json!({ "retention": "interest" }), of_stream.clone());
        let application = Application::new(&world, &person, name, [of_stream, of_consumer]).await;
        prune::<Consumer>(&world, &format!("{name}-a")).await;
        if is_stream_pruned {
            prune::<Stream>(&world, &format!("{name}-a")).await;
        }
        until_gone::<Consumer>(&world, &format!("{name}-a")).await;
        until_gone::<Consumer>(&world, &format!("{name}-a.deleted")).await;
        until(name, async || (application.state().await == expected).then_some(())).await;
    });
    join_all(runs).await;
}

async fn annotate_consumer(world: &World, name: &str, annotations: Value) {
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    world.api::<Consumer>().patch(name, &PatchParams::default(), &patch).await.unwrap();
}

#[tokio::test]
async fn a_consumer_of_a_later_sync_wave_waits_beyond_the_window_for_its_retained_stream() {
    let (world, broker) = world(SHORT).await;
    let person = broker.person("a");
    let pruned = async |name: &str, policy: &str, wave: &str| {
        let retention = if name == "workqueue" { name } else { "interest" };
        let fields = [json!({ "retention": retention, "deletionPolicy": policy }), json!({})];
        let application = Application::new(&world, &person, name, fields).await;
        annotate_consumer(&world, &format!("{name}-a"), json!({ "argocd.argoproj.io/sync-wave": wave }))
            .await;
        application.take(PruneConsumer("a")).await;
        application
    };
    let (followed, alone) = (pruned("followed", "Retain", "1").await, pruned("alone", "Retain", "1").await);
    // These are pruned later, so the first two have outlasted the window when they are gone.
    for (name, policy, wave, left) in
        [("same-wave", "Retain", "0", 0), ("not-retained", "Delete", "1", 0), ("workqueue", "Retain", "1", 2)]
    {
        let application = pruned(name, policy, wave).await;
        until_gone::<Consumer>(&world, &format!("{name}-a.deleted")).await;
        assert_eq!(application.state().await, (Some(left), None), "{name}");
    }
    for step in [PruneStream("a"), ApplyStream("a"), ApplyConsumer("a")] {
        followed.take(step).await;
    }
    followed.until_ready("a").await;
    assert_eq!((followed.state().await, alone.state().await), ((Some(2), Some(1)), (Some(2), Some(1))));

    annotate_consumer(&world, "alone-a.deleted", json!({ DELETION_OVERRIDE: "alone-a.deleted" })).await;
    until_gone::<Consumer>(&world, "alone-a.deleted").await;
    assert_eq!(alone.state().await, (Some(0), None));
}

#[tokio::test]
async fn a_consumer_does_not_hold_up_its_namespace_for_the_sync_wave_of_a_stream_elsewhere() {
    let (mut platform, team, broker) = (World::empty().await, World::empty().await, Broker::start().await);
    let both = settings(&format!("{},{}", platform.namespace, team.namespace));
    let (client, settings) = (apiserver::operator().await, Settings { rename_window: SHORT, ..both });
    platform.run_operator(Arc::new(Context::new(client, settings, Metrics::new().unwrap(), None)));
    join_all([&platform, &team].map(|world| account(world, "main", &broker))).await;
    sync::<Stream>(&platform, "s", &stream("s", json!({ "deletionPolicy": "Retain" }))).await;
    until_ready::<Stream>(&platform, "s").await;
    sync::<Consumer>(&team, "c", &consumer("s", "c", json!({}))).await;
    until_ready::<Consumer>(&team, "c").await;
    annotate_consumer(&team, "c", json!({ "argocd.argoproj.io/sync-wave": "1" })).await;
    delete::<Consumer>(&team, "c").await;
    until_says::<Consumer>(&team, "c.deleted", DELETING).await;

    team.delete_namespace().await;
    until_gone::<Consumer>(&team, "c.deleted").await;
    assert!(broker.person("a").js().consumer("s", "c").await.unwrap().is_none());
}

#[tokio::test]
async fn a_stream_that_returns_with_retain_keeps_a_consumer_that_has_returned_before_it() {
    let (world, broker) = world(LONG).await;
    let (person, fields) = (broker.person("a"), [json!({ "retention": "interest" }), json!({})]);
    let mut application = Application::new(&world, &person, "s", fields).await;
    for step in [PruneStream("a"), PruneConsumer("a"), ApplyConsumer("a")] {
        application.take(step).await;
    }
    until("the consumer to wait for its stream", async || {
        let tombstone = until_says::<Consumer>(&world, "s-a.deleted", DELETING).await;
        message(&tombstone, "Ready").contains("is deleted or adopted").then_some(())
    })
    .await;
    application.stream["deletionPolicy"] = json!("Retain");
    application.take(ApplyStream("a")).await;
    application.until_ready("a").await;
    assert_eq!(application.state().await, (Some(2), Some(1)));
}

#[tokio::test]
async fn one_kubectl_command_keeps_the_consumer_of_a_retained_stream() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    apply::<Stream>(&world, "s", stream("s", json!({ "deletionPolicy": "Retain" }))).await.unwrap();
    for name in ["alone", "together"] {
        apply::<Consumer>(&world, name, consumer("s", name, json!({}))).await.unwrap();
        until_ready::<Consumer>(&world, name).await;
    }
    delete::<Consumer>(&world, "alone").await;
    prune::<Consumer>(&world, "together").await;
    delete::<Stream>(&world, "s").await;
    until_gone::<Consumer>(&world, "together").await;
    let left = person.js().consumers("s", |_| true).await.unwrap();
    assert_eq!(Vec::from_iter(left.iter().map(|info| &info.name)), ["together"]);
}

#[tokio::test]
async fn a_consumer_of_an_interest_stream_with_an_unreadable_owner_waits_for_a_policy() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    apply::<Stream>(&world, "model", stream("model", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "model").await;
    let mark = person.js().stream("model").await.unwrap().unwrap().config.metadata[OWNER]
        .replace("/Stream/", "/Unknown/");
    let config =
        json!({ "name": "s", "subjects": ["s"], "retention": "interest", "metadata": { OWNER: mark } });
    person.js().create_stream("s", &config).await.unwrap();
    for name in ["empty", "full"] {
        apply::<Consumer>(&world, name, consumer("s", name, json!({}))).await.unwrap();
        until_ready::<Consumer>(&world, name).await;
    }
    delete::<Consumer>(&world, "empty").await;
    person.publish("s").await;
    prune::<Consumer>(&world, "full").await;
    until_says::<Consumer>(&world, "full", ("Stalled", "True", "PermissionDenied")).await;
    assert_eq!(messages(&person, "s").await, Some(1));
    apply::<Consumer>(&world, "full", consumer("s", "full", json!({ "deletionPolicy": "Delete" })))
        .await
        .unwrap();
    until_gone::<Consumer>(&world, "full").await;
    assert!(person.js().consumer("s", "full").await.unwrap().is_none());
}

#[tokio::test]
async fn a_replacement_gets_the_subjects_and_the_filter_at_once() {
    let (world, broker) = world(LONG).await;
    let person = broker.person("a");
    let queue = |name, subjects| stream(name, json!({ "subjects": subjects, "retention": "workqueue" }));
    sync::<Stream>(&world, "old", &queue("old", json!(["a.>", "b.>"]))).await;
    until_ready::<Stream>(&world, "old").await;
    person.publish("a.1").await;
    sync::<Stream>(&world, "a", &queue("a", json!(["a.*"]))).await;
    until_says::<Stream>(&world, "a", ("Reconciled", "False", "Refused")).await;
    delete::<Stream>(&world, "old").await;
    until_ready::<Stream>(&world, "a").await;
    assert_eq!(person.js().stream("old").await.unwrap().unwrap().config.subjects, ["b.>"]);
    sync::<Stream>(&world, "b", &queue("b", json!(["b.>"]))).await;
    until_ready::<Stream>(&world, "b").await;
    person.publish("a.2").await;
    assert_eq!((messages(&person, "old").await, messages(&person, "a").await), (Some(1), Some(1)));

    for (name, filter) in [("one", "a.1"), ("two", "a.2")] {
        sync::<Consumer>(&world, name, &consumer("a", name, json!({ "filterSubject": filter }))).await;
        until_ready::<Consumer>(&world, name).await;
        delete::<Consumer>(&world, name).await;
    }
    sync::<Consumer>(&world, "new", &consumer("a", "new", json!({ "filterSubject": "a.2" }))).await;
    until_ready::<Consumer>(&world, "new").await;
    assert!(person.js().consumer("a", "one").await.unwrap().is_some(), "its filter is not needed");
    assert_eq!(messages(&person, "a").await, Some(1));
    assert_never_stalled(&world, &["a", "b", "new"]).await;
}

#[tokio::test]
async fn a_deletion_that_cannot_finish_keeps_the_data_and_says_so() {
    let (mut world, broker) = world(LONG).await;
    let person = broker.person("a");
    sync::<Stream>(&world, "s", &stream("s", json!({}))).await;
    until_ready::<Stream>(&world, "s").await;
    person.publish("s.a").await;
    prune::<Secret>(&world, "login").await;
    delete::<Stream>(&world, "s").await;
    delete::<Account>(&world, "main").await;
    world.stop_operator().await;
    start_operator(&mut world, SHORT).await;
    until_gone::<Stream>(&world, "s.deleted").await;
    until("the report", async || {
        event_reasons(&world, "s.deleted").await.contains(&"Retained".to_owned()).then_some(())
    })
    .await;
    assert_eq!(messages(&person, "s").await, Some(1));
}

#[tokio::test]
async fn a_resource_that_has_stalled_gets_nothing_from_a_rename() {
    let (world, broker) = world(LONG).await;
    let (person, fields) = (broker.person("a"), [json!({ "retention": "workqueue" }), json!({})]);
    let application = Application::new(&world, &person, "s", fields).await;
    apply::<Stream>(&world, "x", stream("x", json!({ "subjects": ["s.audit"] }))).await.unwrap();
    apply::<Consumer>(&world, "x", consumer("s", "x", json!({}))).await.unwrap();
    until_says::<Stream>(&world, "x", ("Stalled", "True", "Refused")).await;
    let refused: Consumer = until_says(&world, "x", ("Stalled", "True", "Refused")).await;
    assert!(message(&refused, "Stalled").contains("delete the other consumer"));
    application.take(PruneConsumer("a")).await;
    until_says::<Consumer>(&world, "s-a.deleted", DELETING).await;
    application.take(PruneStream("a")).await;
    until_says::<Stream>(&world, "s-a.deleted", DELETING).await;
    for step in [ApplyStream("b"), ApplyConsumer("b")] {
        application.take(step).await;
    }
    application.until_ready("b").await;
    assert_eq!((application.state().await, messages(&person, "x").await), ((Some(2), Some(1)), None));
}

#[tokio::test]
async fn a_new_consumer_replaces_that_of_a_retained_work_queue_which_is_renamed() {
    let (world, broker) = world(LONG).await;
    let (person, queue) =
        (broker.person("a"), json!({ "retention": "workqueue", "deletionPolicy": "Retain" }));
    let mut application = Application::new(&world, &person, "s", [queue, json!({})]).await;
    application.consumer["durableName"] = json!("new");
    for step in [ApplyConsumer("b"), ApplyStream("b"), PruneStream("a"), PruneConsumer("a")] {
        application.take(step).await;
    }
    application.until_ready("b").await;
    assert_eq!(application.state().await, (Some(2), None));
}

#[tokio::test]
async fn a_resource_waits_itself_if_a_policy_refuses_its_tombstone() {
    for operation in ["CREATE", "DELETE"] {
        let (world, broker) = world(LONG).await;
        let person = broker.person("a");
        policy::refuse(
            &world,
            "streams",
            &format!("request.name == 's.deleted' && request.operation == '{operation}'"),
        )
        .await;
        sync::<Stream>(&world, "s", &stream("s", json!({}))).await;
        until_ready::<Stream>(&world, "s").await;
        person.publish("s.a").await;
        prune::<Stream>(&world, "s").await;
        until_says::<Stream>(&world, "s", DELETING).await;
        sync::<Stream>(&world, "renamed", &stream("s", json!({}))).await;
        until_ready::<Stream>(&world, "renamed").await;
        assert_eq!(messages(&person, "s").await, Some(1));
    }
}

#[tokio::test]
async fn a_tombstone_survives_every_death_of_its_operator() {
    let (mut world, broker) = world(LONG).await;
    let person = broker.person("a");
    until_account(&world, "main").await;
    // The Account's status may come first. Then its creation, status and deletion, and the finalizer of its origin.
    for (stop_before, is_rescued) in (1..=5).flat_map(|stop| [(stop, false), (stop, true)]) {
        let name = format!("s{stop_before}-{is_rescued}");
        sync::<Stream>(&world, &name, &stream(&name, json!({}))).await;
        until_ready::<Stream>(&world, &name).await;
        person.publish(&format!("{name}.a")).await;
        world.stop_operator().await;
        prune::<Stream>(&world, &name).await;
        let failpoint = Failpoint::new(stop_before);
        let settings = Settings { rename_window: LONG, ..settings(&world.namespace) };
        let (client, metrics) = (apiserver::operator().await, Metrics::new().unwrap());
        world.run_operator(Arc::new(Context::new(client, settings, metrics, Some(Arc::clone(&failpoint)))));
        until("the operator to stop", async || (failpoint.writes() >= stop_before).then_some(())).await;
        world.kill_operator();
        let (streams, tombstone) = (world.api::<Stream>(), format!("{name}.deleted"));
        let is_made = streams
            .get_opt(&tombstone)
            .await
            .unwrap()
            .is_some_and(|own| own.metadata.deletion_timestamp.is_some());
        let is_rescued = is_rescued && !is_made;
        if is_rescued {
            sync::<Stream>(&world, &name, &stream(&name, json!({ "deletionPolicy": "Retain" }))).await;
        }
        start_operator(&mut world, LONG).await;
        until_gone::<Stream>(&world, &name).await;
        if is_rescued {
            until_gone::<Stream>(&world, &tombstone).await;
        } else {
            until_says::<Stream>(&world, &tombstone, DELETING).await;
        }
        assert_eq!(messages(&person, &name).await, Some(1));
    }
}
