//! Consumers that are read through lists, on Myelin and on nats-server.

use std::time::Duration;

use api::jetstream::consumer::ConsumerAction;
use k8s_openapi::jiff::Timestamp;
use operator::connection::jetstream::Js;
use operator::sources::consumer_lists::{Lists, SINGLE_MAX};
use operator::sources::need::{Reading, Sample};
use serde_json::json;

use crate::support::broker::Broker;

/// The poll interval. A list is cached for half of it.
const INTERVAL: Duration = Duration::from_secs(20);

async fn make_consumers(js: &Js<'_>, numbers: std::ops::Range<usize>) {
    for number in numbers {
        let config = json!({ "durable_name": name(number), "ack_policy": "explicit" });
        let config = serde_json::from_value(config).unwrap();
        js.put_consumer("ORDERS", &name(number), config, ConsumerAction::default()).await.unwrap();
    }
}

fn name(number: usize) -> String {
    format!("c{number}")
}

/// Requests for lists so far.
fn lists_read(js: &Js<'_>) -> u64 {
    js.metrics.request_seconds.with_label_values(&["consumer_list"]).get_sample_count()
}

async fn find(lists: &Lists, js: &Js<'_>, number: usize) -> Option<Reading> {
    lists.find(js, "ORDERS", &name(number), INTERVAL).await
}

async fn lists_tell_what_each_would_be_asked_for(broker: Broker) {
    let person = broker.person("a");
    let js = person.js();
    let config = json!({ "name": "ORDERS", "subjects": ["orders.>"] });
    js.create_stream("ORDERS", &config).await.unwrap();
    make_consumers(&js, 0..SINGLE_MAX + 5).await;
    person.publish("orders.1").await;
    person.publish("orders.2").await;
    person.take("ORDERS", &name(3)).await;

    let lists = Lists::default();
    for number in 0..SINGLE_MAX {
        assert_eq!(find(&lists, &js, number).await, None, "so few are asked for one by one");
    }
    assert_eq!(lists_read(&js), 0);
    let before = Timestamp::now();
    let first = find(&lists, &js, SINGLE_MAX).await.unwrap();
    assert!(first.at >= before);
    for number in [3, SINGLE_MAX] {
        let info = js.consumer("ORDERS", &name(number)).await.unwrap().unwrap();
        let listed = find(&lists, &js, number).await.unwrap();
        let mut single = Sample::of_consumer(&info);
        if let (Sample::Consumer { queue, .. }, Sample::Consumer { queue: earlier, .. }) =
            (&mut single, &listed.sample)
        {
            assert!(queue.age >= earlier.age);
            queue.age = earlier.age;
            if let (Some(running), Some(earlier)) = (&mut queue.running, earlier.running) {
                assert!(running.longest >= earlier.longest);
                running.longest = earlier.longest;
            }
        }
        assert_eq!((listed.at, listed.sample), (first.at, single));
    }
    assert_eq!(lists_read(&js), 1, "one list for all");
    assert_eq!(find(&lists, &js, 9_999).await, None, "there is no such consumer");
    // Another stream has consumers of its own.
    assert_eq!(lists.find(&js, "OTHER", &name(3), INTERVAL).await, None);

    // A list that is older than half of the shortest interval is read again.
    let quick = lists.find(&js, "ORDERS", &name(3), Duration::ZERO).await.unwrap();
    assert!(quick.at > first.at);
    assert_eq!(lists_read(&js), 2);

    // A list of two pages is read for more than twice as many.
    make_consumers(&js, SINGLE_MAX + 5..300).await;
    let lists = Lists::default();
    for number in 0..2 * SINGLE_MAX {
        assert_eq!(find(&lists, &js, number).await, None);
    }
    assert_eq!(lists_read(&js), 3, "the first page said how many there are");
    assert!(find(&lists, &js, 290).await.is_some(), "it is on the second page");
    assert_eq!(lists_read(&js), 5);
}

#[tokio::test]
async fn consumer_lists_match_consumer_info_on_myelin() {
    lists_tell_what_each_would_be_asked_for(Broker::start().await).await;
}

#[tokio::test]
async fn consumer_lists_match_consumer_info_on_nats_server() {
    lists_tell_what_each_would_be_asked_for(Broker::reference().await).await;
}

#[tokio::test]
async fn a_failed_list_falls_back_to_consumer_info() {
    let mut broker = Broker::start().await;
    let person = broker.person("a");
    let lists = Lists::default();
    broker.kill().await;
    for number in 0..=2 * SINGLE_MAX {
        assert_eq!(find(&lists, &person.js(), number).await, None);
    }
    assert_eq!(lists_read(&person.js()), 1, "one attempt and not one for each");
}
