//! Schedules on interest streams, and after the clocks have been wrong for a moment.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::message::{ACCOUNT, Message};
use crate::time::{SECOND, api_time};

#[test]
fn a_schedule_fires_at_the_time_that_it_names_after_a_step_in_either_direction() {
    for offset in [7200, -7200] {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 1, json!({"allow_msg_schedules": true, "allow_rollup_hdrs": true}));
        let step = |bed: &mut Testbed, seconds: i64| {
            bed.world().hardware.iter_mut().for_each(|own| own.clock_offset = seconds * SECOND.cast_signed());
            bed.run_for(4 * SECOND);
        };
        let schedule = |bed: &mut Testbed| {
            let due = json!(api_time(bed.now() + 20 * SECOND));
            let headers = format!(
                "NATS/1.0\r\nNats-Schedule: @at {}\r\nNats-Schedule-Target: S.job\r\n\r\n",
                due.as_str().unwrap()
            );
            let ticket = bed.send(0, ACCOUNT, Message { headers, ..Message::new("S.plan", "") });
            assert_eq!(bed.wait(ticket)["seq"], 1);
        };
        let has_fired =
            |bed: &mut Testbed| bed.api(0, ACCOUNT, "STREAM.INFO.S", "")["state"]["last_seq"] == 2;
        step(&mut bed, offset);
        if offset > 0 {
            step(&mut bed, 0);
        }
        schedule(&mut bed);
        bed.run_for(if offset > 0 { 18 } else { 30 } * SECOND);
        assert!(!has_fired(&mut bed), "{offset}");
        step(&mut bed, 0);
        assert!(bed.run_until(3 * SECOND, has_fired), "{offset}");
    }
}

/// Creates the interest stream `S`, whose consumer reads only `S.job`.
fn create_interest_stream(bed: &mut Testbed) {
    let fields = json!({"retention": "interest", "allow_msg_schedules": true, "allow_rollup_hdrs": true});
    bed.create_stream("S", 3, fields);
    create_consumer(bed, "worker", "S.job");
}

fn create_consumer(bed: &mut Testbed, name: &str, filter: &str) {
    let config = json!({"durable_name": name, "ack_policy": "all", "filter_subject": filter});
    let request = json!({"stream_name": "S", "config": config});
    assert!(bed.api(0, ACCOUNT, &format!("CONSUMER.CREATE.S.{name}"), request)["config"].is_object());
}

/// Publishes a schedule for `S.job` that is due in a minute, and returns the ack.
fn delay(bed: &mut Testbed, subject: &str) -> Value {
    let mut message = Message::new(subject, "later");
    message.add_header("Nats-Schedule", format!("@at {}", api_time(bed.now() + 60 * SECOND)));
    message.add_header("Nats-Schedule-Target", "S.job");
    let ticket = bed.send(0, ACCOUNT, message);
    bed.wait(ticket)
}

/// The subjects of the messages, which all replicas must agree on.
fn subjects(bed: &mut Testbed) -> Vec<String> {
    bed.run_for(2 * SECOND);
    let mut all = Vec::from_iter(bed.replicas("S").into_values().map(|image| {
        Vec::from_iter(
            image.contents.unwrap().messages.values().map(|own| crate::message::text(&own.subject)),
        )
    }));
    all.dedup();
    assert_eq!(all.len(), 1, "{all:?}");
    all.remove(0)
}

#[test]
fn an_interest_stream_keeps_a_schedule_until_it_fires_or_is_cancelled() {
    let mut bed = Testbed::new(3);
    create_interest_stream(&mut bed);
    for subject in ["S.fires", "S.cancelled"] {
        assert!(delay(&mut bed, subject)["error"].is_null());
    }
    for server in 0..3 {
        bed.stop(server);
        bed.start(server);
        bed.run_for(5 * SECOND);
    }
    for subject in ["S.cancelled", "S.job"] {
        let ticket = bed.send(0, ACCOUNT, Message::new(subject, "plain"));
        assert!(bed.wait(ticket)["error"].is_null());
    }
    // Neither an ack of all earlier messages nor the end of a consumer of its subject removes it.
    let pull = bed.send_api(0, ACCOUNT, "CONSUMER.MSG.NEXT.S.worker", 1);
    bed.run_for(SECOND);
    let ack = Message::new(bed.answers(pull)[0].message.reply.clone().unwrap(), "+ACK");
    bed.world().publish(0, ACCOUNT, ack);
    create_consumer(&mut bed, "audit", "S.>");
    bed.api(0, ACCOUNT, "CONSUMER.DELETE.S.audit", "");
    assert_eq!(subjects(&mut bed), ["S.fires"]);
    bed.run_for(60 * SECOND);
    assert_eq!(subjects(&mut bed), ["S.job"]);
}
