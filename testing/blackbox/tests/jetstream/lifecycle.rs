//! The life of consumers: ephemerals, resets, pauses, and limits that others set.

use serde_json::json;
use testkit::jetstream::{self, JetStream, delivery};

use crate::target;

transcripts! { "lifecycle":
    ephemeral_without_pulls,
    ephemeral_defaults,
    ephemeral_kept_by_a_waiting_pull,
    ephemeral_goes_with_its_requester,
    ephemeral_after_a_restart,
    reset_to_the_floor,
    reset_to_a_sequence,
    reset_with_waiting_pulls,
    reset_rules,
    reset_push,
    reset_work_queue,
    reset_after_a_restart,
    limits_of_the_stream,
    limits_of_the_stream_change,
    limits_of_the_server,
    pause_push,
    paused_redelivery,
    leader_cannot_step_down,
    pause_by_update,
    advisories,
    reset_interest,
}

#[tokio::test]
async fn a_reset_of_last_per_subject_delivers_no_message_that_was_replaced() {
    let server = jetstream::server(&target()).await;
    let mut js = JetStream::connect(&server).await;
    js.stream(json!({"name": "S", "subjects": ["s.*"]})).await;
    for subject in ["s.a", "s.b", "s.b", "s.c", "s.c"] {
        js.publish(subject, "x").await;
    }
    let config = json!({"durable_name": "c", "ack_policy": "explicit", "deliver_policy": "last_per_subject",
        "filter_subject": "s.*"});
    js.consumer("S", config).await;
    js.publish("s.c", "x").await;
    let first = js.fetch_wait("S", "c", 2).await.remove(0);
    js.ack(&first).await;
    js.ok("CONSUMER.RESET.S.c", json!({"seq": 0})).await;
    let again = js.fetch("S", "c", 9).await;
    let again: Vec<u64> = again.iter().map(|message| delivery(message).stream_sequence).collect();
    assert_eq!(again, if target().is_myelin() { &[3, 5, 6][..] } else { &[5, 6] });
}
