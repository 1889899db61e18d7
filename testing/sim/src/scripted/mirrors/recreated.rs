//! The mirror `M` of a stream `O` that is replaced by another of its name.

use serde_json::{Value, json};

use crate::message::{ACCOUNT, Message, text};
use crate::testbed::Testbed;
use crate::time::SECOND;

fn create_mirror(bed: &mut Testbed, name: &str, origin: &str) {
    bed.create_stream(name, 1, json!({"subjects": [], "mirror": {"name": origin}}));
}

/// Publishes one message per letter.
fn publish(bed: &mut Testbed, stream: &str, letters: &str) {
    for letter in letters.chars() {
        let ticket = bed.send(0, ACCOUNT, Message::new(format!("{stream}.data"), letter));
        assert!(bed.wait(ticket)["seq"].is_u64(), "{letter} is not stored");
    }
    bed.run_for(2 * SECOND);
}

/// The mirror's messages and whether it has stopped, once it has had time to reconnect.
fn mirrored(bed: &mut Testbed) -> (String, bool) {
    bed.run_for(150 * SECOND);
    let contents = bed.replicas("M").into_values().next().and_then(|image| image.contents).unwrap();
    let has_stopped = bed.api(0, ACCOUNT, "STREAM.INFO.M", "")["mirror"]["error"]["err_code"] == 10029;
    let problems = bed.api(0, ACCOUNT, "PROBLEMS", "").to_string();
    assert_eq!(problems.contains("SourceFailing"), has_stopped, "{problems}");
    (contents.messages.values().map(|message| text(&message.payload)).collect(), has_stopped)
}

fn with_mirror(origin: Value, letters: &str) -> Testbed {
    let mut bed = Testbed::new(1);
    bed.create_stream("O", 1, origin);
    create_mirror(&mut bed, "M", "O");
    publish(&mut bed, "O", letters);
    bed
}

#[test]
fn a_mirror_follows_a_recreated_origin_only_if_they_have_no_sequence_in_common() {
    for (old, successor, expected) in [
        ("abc", json!({}), ("abc", true)),
        // No message is left that would contradict those of the mirror.
        ("abc", json!({"max_msgs": 1}), ("abc", true)),
        ("abc", json!({"first_seq": 3}), ("abc", true)),
        ("abc", json!({"first_seq": 4}), ("abcvwxyz", false)),
        ("", json!({}), ("vwxyz", false)),
    ] {
        let mut bed = with_mirror(json!({}), old);
        bed.api(0, ACCOUNT, "STREAM.DELETE.O", "");
        bed.create_stream("O", 1, successor.clone());
        publish(&mut bed, "O", "vwxyz");
        assert_eq!(mirrored(&mut bed), (expected.0.to_owned(), expected.1), "{successor}");
    }
}

#[test]
fn a_mirror_stops_when_its_origin_restarts_empty_and_a_new_one_has_everything() {
    let mut bed = with_mirror(json!({"storage": "memory"}), "abc");
    bed.stop(0);
    bed.start(0);
    publish(&mut bed, "O", "vwxyz");
    assert_eq!(mirrored(&mut bed), ("abc".to_owned(), true));
    bed.api(0, ACCOUNT, "STREAM.DELETE.M", "");
    create_mirror(&mut bed, "M", "O");
    assert_eq!(mirrored(&mut bed), ("vwxyz".to_owned(), false));
}

#[test]
fn the_mirror_of_a_recreated_mirror_continues_only_if_that_has_the_same_messages() {
    for (replaced, expected) in [(&["O"][..], ("abcvwxyz", false)), (&["O", "ROOT"], ("abc", true))] {
        let mut bed = Testbed::new(1);
        bed.create_stream("ROOT", 1, json!({}));
        create_mirror(&mut bed, "O", "ROOT");
        create_mirror(&mut bed, "M", "O");
        publish(&mut bed, "ROOT", "abc");
        replaced.iter().for_each(|name| _ = bed.api(0, ACCOUNT, &format!("STREAM.DELETE.{name}"), ""));
        if replaced.contains(&"ROOT") {
            bed.create_stream("ROOT", 1, json!({}));
        }
        create_mirror(&mut bed, "O", "ROOT");
        publish(&mut bed, "ROOT", "vwxyz");
        assert_eq!(mirrored(&mut bed), (expected.0.to_owned(), expected.1), "{replaced:?}");
    }
}
