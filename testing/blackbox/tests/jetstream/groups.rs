//! Priority groups: overflow, pinned clients, priorities.

use std::time::Duration;

use serde_json::json;
use testkit::jetstream::{JetStream, is_status, server};

use crate::target;

transcripts! { "groups":
    overflow_by_pending,
    overflow_by_ack_pending,
    overflow_by_either,
    overflow_among_others,
    overflow_in_turn,
    requests_refused,
    pinned,
    unpin_rules,
    unpin_with_nobody_pinned,
    unpin_with_a_waiting_pull,
    pin_ends_by_itself,
    pin_after_a_restart,
    pinned_requester_gone,
    prioritized,
    policy_changed,
    pin_and_ack,
    pin_and_nak,
    pin_and_term,
    pin_and_progress,
}

/// Processor time that a server may use while clients wait for a second and a half; one that looks again and again uses all of it.
const IDLE_CPU: Duration = Duration::from_millis(700);

/// Messages that no waiting pull may receive cost no CPU time.
#[tokio::test]
async fn pulls_that_their_group_holds_back_cost_nothing() {
    let server = server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s"]})).await;
    for (name, policy) in [("p", "pinned_client"), ("o", "overflow")] {
        let config = json!({"durable_name": name, "ack_policy": "explicit",
            "priority_groups": ["g"], "priority_policy": policy});
        js.consumer("S", config).await;
    }
    for _ in 0..10 {
        js.publish("s", "x").await;
    }
    let pull = async |js: &mut JetStream, name: &str, body: serde_json::Value| {
        let inbox = js.new_inbox();
        js.send(&format!("$JS.API.CONSUMER.MSG.NEXT.S.{name}"), &inbox, "", &body.to_string()).await;
    };
    pull(&mut js, "p", json!({"group": "g", "batch": 1})).await;
    assert!(!is_status(&js.client.message().await));
    let before = server.cpu_time();
    let waits = json!({"group": "g", "batch": 1, "expires": 1_500_000_000_u64});
    pull(&mut js, "p", waits.clone()).await;
    let mut overflows = waits;
    overflows["min_pending"] = json!(11);
    pull(&mut js, "o", overflows).await;
    for _ in 0..2 {
        let ended = js.client.message().await;
        assert!(ended.headers.starts_with("NATS/1.0 408 Request Timeout"), "{ended:?}");
    }
    let used = server.cpu_time() - before;
    assert!(used < IDLE_CPU, "{used:?}");
}
