//! The dead letters that a consumer has on their way are bounded in bytes, however their attempts end.

use bytes::Bytes;
use jetstream::effect::Effect;
use serde_json::json;

use crate::stream::tenants::{SECOND, Tenants};

const JOBS: usize = 12;
const CONFIRMATION: &str = r#"{"stream":"DEAD","seq":1,"kept":true}"#;

/// A queue whose jobs of this size were all terminated in one turn, and the reply subjects of the letters that it has sent.
fn terminated(size: usize) -> (Tenants, Vec<Bytes>) {
    let mut queue = Tenants::new(json!({"dead_letter_subject": "dead"}), &[]);
    (0..JOBS).for_each(|_| queue.bench.publish("s.a", Bytes::new(), vec![b'x'; size].into(), None));
    queue.bench.settle();
    let jobs = queue.fetch(JOBS);
    assert_eq!(jobs.len(), JOBS);
    jobs.iter().for_each(|job| queue.bench.ack(&job.reply, None, b"+TERM"));
    let letters = letters(&mut queue, 0);
    (queue, letters)
}

/// The reply subjects of the letters that are sent within this time.
fn letters(queue: &mut Tenants, nanos: i64) -> Vec<Bytes> {
    let effects = queue.bench.settle().into_iter().chain(queue.bench.pass(nanos + 1));
    let reply = |effect| match effect {
        Effect::Send(own) if own.subject == "dead" => own.reply,
        _ => None,
    };
    effects.filter_map(reply).collect()
}

#[test]
fn small_letters_leave_together() {
    assert_eq!(terminated(100).1.len(), JOBS);
}

#[test]
fn large_letters_leave_as_earlier_ones_are_confirmed() {
    let (mut queue, mut sent) = terminated(900 << 10);
    for _ in 0..JOBS / 3 {
        assert_eq!(sent.len(), 3);
        sent.iter().for_each(|reply| queue.bench.ack(reply, None, CONFIRMATION.as_bytes()));
        sent = letters(&mut queue, 0);
    }
    assert_eq!((sent.len(), queue.bench.stream.state().messages), (0, 0));
}

#[test]
fn a_refusal_or_a_timeout_makes_room_for_other_letters() {
    for refusal in [Some(r#"{"error":{"code":503,"description":"full"}}"#), None] {
        let (mut queue, first) = terminated(900 << 10);
        for (reply, body) in first.iter().zip(refusal.iter().cycle()) {
            queue.bench.ack(reply, None, body.as_bytes());
        }
        let next = letters(&mut queue, if refusal.is_some() { 0 } else { 5 * SECOND });
        assert_eq!(next.len(), 3, "{refusal:?}");
        assert!(next.iter().all(|reply| !first.contains(reply)), "{refusal:?}");
    }
}
