//! Outages of the broker, the API server and the operator. Nothing may be lost or stuck.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ::crd::NatsCluster;
use ::crd::jetstream::{Account, Consumer, KeyValue, Stream};
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::Api;
use kube::api::DeleteParams;
use operator::context::Context;
use operator::kubernetes::leader::Elector;
use operator::kubernetes::writer::Failpoint;
use operator::metrics::Metrics;
use serde_json::json;

use super::{account, apply, consumer, message, stream, until_ready, until_says, world};
use crate::support::broker::Broker;
use crate::support::objects::{spec, with};
use crate::support::world::{World, context, settings};
use crate::support::{Backoff, PATIENCE, apiserver, until};

#[tokio::test]
async fn a_broker_that_was_away_finds_everything_as_it_should_be() {
    let mut broker = Broker::start().await;
    let mut world = World::empty().await;
    account(&world, "main", &broker).await;
    let context = context(&world.namespace, None).await;
    let (metrics, failures) = (context.metrics.clone(), Arc::clone(&context));
    world.run_operator(context);
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    broker.kill().await;
    let passes = || metrics.reconciles.with_label_values(&["Stream", "success"]).get();
    let before = passes();
    apply::<Stream>(&world, "s", stream("s", json!({ "maxMsgs": 5 }))).await.unwrap();
    apply::<Consumer>(&world, "c", consumer("s", "c", json!({}))).await.unwrap();
    let object: Stream = until_says(&world, "s", ("Reconciled", "False", "Unreachable")).await;
    assert!(object.status.as_ref().unwrap().created.is_some(), "what was seen last stays in the status");
    assert!(message(&object, "Ready").contains("connect"), "{}", message(&object, "Ready"));
    until_says::<Consumer>(&world, "c", ("Reconciled", "False", "Unreachable")).await;
    // Retries never stop. The limits of their backoff have unit tests.
    until("further tries", async || (passes() >= before + 5).then_some(())).await;
    // The failures of more than ten minutes, after which the backoff alone would take up to a minute.
    for name in ["Stream", "Consumer"].into_iter().zip(["s", "c"]) {
        let label = format!("{} {}/{}", name.0, world.namespace, name.1);
        while failures.backoff(&label) < Duration::from_secs(60) {}
    }
    let slow = passes();
    until("tries at their slowest", async || (passes() > slow).then_some(())).await;
    broker.run().await;
    let back = Instant::now();
    until_ready::<Stream>(&world, "s").await;
    until_ready::<Consumer>(&world, "c").await;
    // The session reconnects within five seconds, and triggers the resources that wait for it.
    assert!(back.elapsed() < Duration::from_secs(20), "{:?}", back.elapsed());
    assert_eq!(broker.person("a").js().stream("s").await.unwrap().unwrap().config.max_msgs, 5);
}

#[tokio::test]
async fn an_object_that_is_deleted_while_its_broker_is_away_goes_with_what_it_managed() {
    let (world, mut broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    broker.kill().await;
    world.api::<Stream>().delete("s", &DeleteParams::default()).await.unwrap();
    until_says::<Stream>(&world, "s", ("Ready", "False", "Deleting")).await;
    broker.run().await;
    super::until_gone::<Stream>(&world, "s").await;
    assert!(broker.person("a").js().stream("s").await.unwrap().is_none());
}

#[tokio::test]
async fn a_server_that_never_comes_back_does_not_hold_up_the_end_for_ever() {
    let mut broker = Broker::start().await;
    let mut world = World::empty().await;
    account(&world, "main", &broker).await;
    let settings = operator::settings::Settings {
        finalizer_timeout: Duration::from_secs(2),
        ..settings(&world.namespace)
    };
    let client = apiserver::operator().await;
    world.run_operator(Arc::new(Context::new(client, settings, Metrics::new().unwrap(), None)));
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    broker.kill().await;
    super::delete::<Stream>(&world, "s").await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_an_operator_that_is_killed_between_any_two_writes_is_followed_by_one_that_finishes() {
    let broker = Broker::start().await;
    let person = broker.person("a");
    for stop_before in 1.. {
        let mut world = World::empty().await;
        account(&world, "main", &broker).await;
        let name = format!("s{stop_before}");
        let failpoint = Failpoint::new(stop_before);
        world.run_operator(context(&world.namespace, Some(Arc::clone(&failpoint))).await);
        apply::<Stream>(&world, "s", stream(&name, json!({}))).await.unwrap();
        apply::<Consumer>(&world, "c", consumer(&name, "c", json!({}))).await.unwrap();
        // The first operator comes to its end: all is done, or the next write is the one that it dies before.
        let done = until("the first operator", async || {
            let ready = async || {
                let object = world.api::<Consumer>().get("c").await.unwrap();
                let conditions = object.status?.report.conditions;
                ::crd::conditions::find(&conditions, "Ready")
                    .filter(|ready| ready.status == "True")
                    .map(|_| ())
            };
            match failpoint.writes() >= stop_before {
                true => Some(false),
                false => ready().await.map(|()| true),
            }
        })
        .await;
        world.kill_operator();
        world.start_operator().await;
        until_ready::<Stream>(&world, "s").await;
        until_ready::<Consumer>(&world, "c").await;
        assert!(person.js().consumer(&name, "c").await.unwrap().is_some());
        super::delete::<Stream>(&world, "s").await;
        super::delete::<Consumer>(&world, "c").await;
        assert!(person.js().stream(&name).await.unwrap().is_none());
        if done {
            assert!(stop_before > 5, "only {stop_before} writes were seen");
            return;
        }
    }
}

#[tokio::test]
async fn two_operators_at_once_make_one_stream() {
    let (world, broker) = world().await;
    let mut second = World::beside(&world).await;
    second.start_operator().await;
    for number in 0..5 {
        let name = format!("s{number}");
        apply::<Stream>(&world, &name, stream(&name, json!({}))).await.unwrap();
    }
    for number in 0..5 {
        until_ready::<Stream>(&world, &format!("s{number}")).await;
    }
    let person = broker.person("a");
    assert_eq!(person.js().account().await.unwrap().streams, 5);
    for number in 0..5 {
        super::delete::<Stream>(&world, &format!("s{number}")).await;
    }
    assert_eq!(person.js().account().await.unwrap().streams, 0);
}

#[tokio::test]
async fn an_api_server_that_was_away_finds_everything_as_it_should_be() {
    let broker = Broker::start().await;
    let mut world = World::empty().await;
    account(&world, "main", &broker).await;
    let (client, gate) = apiserver::operator_behind_a_gate().await;
    let context = Context::new(client, settings(&world.namespace), Metrics::new().unwrap(), None);
    world.run_operator(Arc::new(context));
    for name in ["edited", "deleted", "lost"] {
        apply::<Stream>(&world, name, stream(name, json!({}))).await.unwrap();
    }
    for name in ["edited", "deleted", "lost"] {
        until_ready::<Stream>(&world, name).await;
    }
    gate.shut();
    apply::<Stream>(&world, "edited", stream("edited", json!({ "maxMsgs": 5 }))).await.unwrap();
    apply::<Stream>(&world, "new", stream("new", json!({}))).await.unwrap();
    world.api::<Stream>().delete("deleted", &DeleteParams::default()).await.unwrap();
    let person = broker.person("a");
    person.js().delete_stream("lost").await.unwrap();
    gate.open();
    super::until_gone::<Stream>(&world, "deleted").await;
    until_ready::<Stream>(&world, "edited").await;
    until_ready::<Stream>(&world, "new").await;
    until("the stream to be back", async || person.js().stream("lost").await.unwrap()).await;
    assert_eq!(person.js().stream("edited").await.unwrap().unwrap().config.max_msgs, 5);
    assert_eq!(person.js().account().await.unwrap().streams, 3);
}

#[tokio::test]
async fn an_operator_that_loses_its_lease_while_it_writes_is_followed_by_one_that_finishes() {
    const STREAMS: usize = 24;
    let broker = Broker::start().await;
    let mut world = World::empty().await;
    account(&world, "main", &broker).await;
    let (client, gate) = apiserver::operator_behind_a_gate().await;
    let mut first = Elector::new(client.clone(), &world.namespace, "first", None);
    first.acquire().await;
    world.run_operator(Arc::new(Context::new(
        client,
        settings(&world.namespace),
        Metrics::new().unwrap(),
        None,
    )));
    let mut first_leads = tokio::spawn(async move { first.hold().await });
    let mut beside = World::beside(&world).await;
    let mut second = Elector::new(apiserver::operator().await, &world.namespace, "second", None);

    let person = broker.person("a");
    let made = async || usize::try_from(person.js().account().await.unwrap().streams).unwrap();
    for number in 0..STREAMS {
        let name = format!("s{number}");
        apply::<Stream>(&world, &name, stream(&name, json!({}))).await.unwrap();
        if number == STREAMS / 2 {
            until("the first to be at work", async || (made().await > 0).then_some(())).await;
            gate.shut();
        }
    }
    // The first still has its connection to the broker. It writes nothing there that it cannot look up before.
    let before = made().await;
    tokio::time::timeout(Duration::from_secs(60), second.acquire()).await.unwrap();
    assert!(first_leads.is_finished(), "two leaders");
    (&mut first_leads).await.unwrap();
    assert!(made().await <= before + 1, "{} streams, {before} before", made().await);
    // An operator that lost the lease exits, and a late exit does no harm.
    beside.start_operator().await;
    gate.open();
    for number in 0..STREAMS {
        until_ready::<Stream>(&beside, &format!("s{number}")).await;
    }
    assert_eq!(made().await, STREAMS);
    world.kill_operator();
    for number in 0..STREAMS {
        super::delete::<Stream>(&beside, &format!("s{number}")).await;
    }
    assert_eq!(made().await, 0);
}

/// All permutations of this many items.
fn orders(count: usize) -> Vec<Vec<usize>> {
    let Some(last) = count.checked_sub(1) else { return vec![Vec::new()] };
    let shorter = orders(last);
    let with_last =
        |order: Vec<usize>| (0..=last).map(move |at| [&order[..at], &[last], &order[at..]].concat());
    shorter.into_iter().flat_map(with_last).collect()
}

#[tokio::test]
async fn a_login_an_account_a_stream_and_a_consumer_go_in_every_order() {
    let broker = Broker::start().await;
    let orders = orders(4);
    assert_eq!(orders.len(), 24);
    // A namespace keeps sixteen connections, and each Account is one.
    for orders in orders.chunks(12) {
        let mut world = World::empty().await;
        for number in 0..orders.len() {
            let name = format!("x{number}");
            world.secret(&name, &[("user", "a"), ("password", "secret-a")]).await;
            let user = json!({ "secret": { "name": name }, "user": "user", "password": "password" });
            let spec = json!({ "name": name, "servers": [broker.url()], "user": user });
            apply::<Account>(&world, &name, spec).await.unwrap();
            let account = json!({ "account": name });
            apply::<Stream>(&world, &name, stream(&name, account.clone())).await.unwrap();
            apply::<Consumer>(&world, &name, consumer(&name, "c", account)).await.unwrap();
        }
        world.start_operator().await;
        for number in 0..orders.len() {
            until_ready::<Consumer>(&world, &format!("x{number}")).await;
        }
        for (number, order) in orders.iter().enumerate() {
            let (name, parameters) = (format!("x{number}"), DeleteParams::default());
            for part in order {
                match part {
                    0 => drop(world.api::<Secret>().delete(&name, &parameters).await.unwrap()),
                    1 => drop(world.api::<Account>().delete(&name, &parameters).await.unwrap()),
                    2 => drop(world.api::<Stream>().delete(&name, &parameters).await.unwrap()),
                    _ => drop(world.api::<Consumer>().delete(&name, &parameters).await.unwrap()),
                }
            }
        }
        for number in 0..orders.len() {
            let name = format!("x{number}");
            super::until_gone::<Consumer>(&world, &name).await;
            super::until_gone::<Stream>(&world, &name).await;
            super::until_gone::<Account>(&world, &name).await;
        }
        assert_eq!(broker.person("a").js().account().await.unwrap().streams, 0);
    }
}

#[tokio::test]
async fn a_namespace_that_is_deleted_goes_in_whatever_order() {
    let (world, broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    apply::<Consumer>(&world, "c", consumer("s", "c", json!({}))).await.unwrap();
    apply::<KeyValue>(&world, "kv", json!({ "bucket": "kv", "account": "main" })).await.unwrap();
    until_ready::<Consumer>(&world, "c").await;
    until_ready::<KeyValue>(&world, "kv").await;
    world.delete_namespace().await;
    until_namespace_is_gone(&world).await;
    // The connection that was left over served the end, though its Secret may have gone first.
    assert_eq!(broker.person("a").js().account().await.unwrap().streams, 0);
}

/// Waits until a namespace is deleted. On a timeout, reports what blocks it.
async fn until_namespace_is_gone(world: &World) {
    let namespaces: Api<Namespace> = Api::all(world.client.clone());
    // The namespace controller backs off while objects remain.
    let (since, mut looks) = (Instant::now(), Backoff::new());
    while let Some(namespace) = namespaces.get_opt(&world.namespace).await.unwrap() {
        assert!(since.elapsed() < 2 * PATIENCE, "it is held up: {:?}", namespace.status);
        looks.tick().await;
    }
}

/// A NatsCluster, an Account for it, and a Stream through each of the two, all with one name.
async fn cluster_with_streams(world: &World, name: &str) {
    world.apply(name, with(spec(1), json!({ "jetstream": {} }))).await.unwrap();
    let cluster = json!({ "clusterRef": { "name": name } });
    apply::<Account>(world, name, cluster.clone()).await.unwrap();
    apply::<Stream>(world, name, stream(name, json!({ "account": name }))).await.unwrap();
    let bucket = json!({ "bucket": name, "clusterRef": { "name": name } });
    apply::<KeyValue>(world, name, bucket).await.unwrap();
}

#[tokio::test]
async fn a_cluster_goes_before_its_account_and_stream_and_with_its_namespace() {
    delete_clusters_with_streams(&[vec![0, 1, 2]]).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_a_cluster_an_account_and_a_stream_go_in_every_order_and_with_their_namespace() {
    delete_clusters_with_streams(&orders(3)).await;
}

/// Deletes a cluster (0), its Account (1) and its Stream (2) in each order, and one more set with the namespace.
async fn delete_clusters_with_streams(orders: &[Vec<usize>]) {
    let mut world = World::with_servers().await;
    world.secret("users", &[("app", "x")]).await;
    let names: Vec<String> = (0..=orders.len()).map(|number| format!("x{number}")).collect();
    for name in &names {
        cluster_with_streams(&world, name).await;
    }
    for name in &names {
        until_ready::<Stream>(&world, name).await;
        until_ready::<KeyValue>(&world, name).await;
    }
    let parameters = DeleteParams::default();
    for (order, name) in orders.iter().zip(&names) {
        for part in order {
            match part {
                0 => drop(world.api::<NatsCluster>().delete(name, &parameters).await.unwrap()),
                1 => drop(world.api::<Account>().delete(name, &parameters).await.unwrap()),
                _ => drop(world.api::<Stream>().delete(name, &parameters).await.unwrap()),
            }
        }
    }
    for name in &names[..orders.len()] {
        super::until_gone::<Stream>(&world, name).await;
        super::until_gone::<Account>(&world, name).await;
        world.until_gone(name).await;
        // The remaining resources report that their cluster is gone, and can be deleted.
        until_says::<KeyValue>(&world, name, ("Stalled", "True", "ClusterMissing")).await;
    }
    // The last one, and what is left of the others, go with the namespace; the operator dies meanwhile.
    world.delete_namespace().await;
    world.kill_operator();
    world.start_operator().await;
    until_namespace_is_gone(&world).await;
}

#[tokio::test]
async fn a_namespace_whose_operator_comes_late_goes_too() {
    let (mut world, broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    world.kill_operator();
    world.delete_namespace().await;
    until("the Secret to be gone", async || {
        world.api::<Secret>().get_opt("login").await.unwrap().is_none().then_some(())
    })
    .await;
    world.start_operator().await;
    until_namespace_is_gone(&world).await;
    // Without a login, the streams stay on the server.
    assert!(broker.person("a").js().stream("s").await.unwrap().is_some());
}

#[tokio::test]
async fn an_invalid_spec_is_reported_and_changes_nothing() {
    let (world, broker) = world().await;
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    until_ready::<Stream>(&world, "s").await;
    for (changes, part) in [
        (json!({ "maxAge": "1ms" }), "max age needs to be >= 100ms"),
        (json!({ "subjects": ["a..b"] }), "invalid subject"),
        (json!({ "discardPerSubject": true }), "requires discard new"),
        (json!({ "metadata": { "myelin.dev/owner": "me" } }), "is reserved"),
        (json!({ "account": "none" }), "Account `none` not found"),
        (json!({ "servers": ["http://x"] }), "is not a valid server URL"),
    ] {
        apply::<Stream>(&world, "s", stream("s", changes.clone())).await.unwrap();
        let object: Stream = until_says(&world, "s", ("Stalled", "True", "")).await;
        assert!(message(&object, "Ready").contains(part), "{changes}: {}", message(&object, "Ready"));
        assert_eq!(object.status.as_ref().unwrap().report.last_error, message(&object, "Ready"));
    }
    assert_eq!(broker.person("a").js().stream("s").await.unwrap().unwrap().config.subjects, ["s.>"]);
    apply::<Stream>(&world, "s", stream("s", json!({}))).await.unwrap();
    let object: Stream = until_ready(&world, "s").await;
    assert_eq!(object.status.unwrap().report.last_error, "");
    // A resource that never managed anything is deleted at once.
    let broken = json!({ "name": "x", "account": "none" });
    apply::<Stream>(&world, "broken", broken).await.unwrap();
    until_says::<Stream>(&world, "broken", ("Stalled", "True", "AccountMissing")).await;
    super::delete::<Stream>(&world, "broken").await;
    super::delete::<Stream>(&world, "s").await;
    super::delete::<Account>(&world, "main").await;
}
