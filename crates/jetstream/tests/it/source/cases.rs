//! Single features and faults of mirrors and sources.

use std::collections::BTreeMap;

use crate::source::network::{Network, SECOND, START, header};

const ORIGIN: &str = r#"{"name":"O","subjects":["o.>"]}"#;

fn with_origin(messages: u64) -> Network {
    let mut net = Network::new(1);
    net.create(ORIGIN);
    for number in 1..=messages {
        net.publish("O", &format!("o.{number}"), &[], &format!("m{number}"));
        net.pass(SECOND / 1000);
    }
    net
}

#[test]
fn mirror_has_sequences_times_and_gaps_of_its_origin() {
    let mut net = with_origin(6);
    net.remove("O", 1);
    net.remove("O", 3);
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    assert_eq!(net.mirror("M").active.0, -1);
    net.pass(SECOND);
    assert_eq!(net.messages("M"), net.messages("O"));
    net.publish("O", "o.7", &["A: b"], "m7");
    assert_eq!(net.messages("M"), net.messages("O"));
    let (mirror, state) = (net.mirror("M"), net.stream("M").state());
    assert_eq!((mirror.lag, mirror.error), (0, None));
    assert_eq!((state.first_sequence, state.last_sequence, state.deleted), (2, 7, 1));
    assert_eq!(net.consumer_requests(), 1);
}

#[test]
fn mirror_of_a_stream_that_begins_late_begins_there_too() {
    let mut net = with_origin(3);
    for sequence in 1..=3 {
        net.remove("O", sequence);
    }
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    net.pass(SECOND);
    let state = net.stream("M").state();
    assert_eq!((state.messages, state.first_sequence, state.last_sequence), (0, 4, 3));
    net.publish("O", "o.4", &[], "m4");
    assert_eq!(net.messages("M"), net.messages("O"));
}

#[test]
fn filtered_mirror_is_found_by_the_times_of_its_origin() {
    let mut net = with_origin(9);
    net.create(r#"{"name":"M","mirror":{"name":"O","filter_subject":"o.7"}}"#);
    net.pass(100 * SECOND);
    let store = net.stream("M").store();
    let time = store::Timestamp(START + SECOND / 1000 * 5);
    assert_eq!(store.sequence_at(time).unwrap(), 7);
}

#[test]
fn mirror_starts_at_the_configured_sequence_or_time() {
    let mut net = with_origin(5);
    net.create(r#"{"name":"M","mirror":{"name":"O","opt_start_seq":4}}"#);
    net.create(r#"{"name":"T","mirror":{"name":"O","opt_start_time":"2026-01-01T00:00:00.002Z"}}"#);
    net.pass(SECOND);
    assert_eq!(net.bodies("M"), ["m4", "m5"]);
    assert_eq!(net.bodies("T"), ["m3", "m4", "m5"]);
}

#[test]
fn mirror_transforms_subjects_and_drops_expectation_headers() {
    let mut net = with_origin(0);
    net.publish("O", "o.a.1", &["Nats-Expected-Stream: O", "X:y", "Nats-Msg-Id: 1"], "m");
    let transforms = r#"[{"src":"o.a.*","dest":"n.{{wildcard(1)}}"},{"src":"o.b","dest":""}]"#;
    net.create(&format!(r#"{{"name":"M","mirror":{{"name":"O","subject_transforms":{transforms}}}}}"#));
    net.publish("O", "o.b", &[], "b");
    net.publish("O", "o.c", &[], "c");
    net.pass(SECOND);
    let messages = net.messages("M");
    let subjects: Vec<&[u8]> = messages.iter().map(|message| &*message.subject).collect();
    assert_eq!(subjects, [&b"n.1"[..], b"o.b"]);
    assert_eq!(&*messages[0].headers, b"NATS/1.0\r\nX:y\r\nNats-Msg-Id: 1\r\n\r\n");
}

#[test]
fn source_appends_with_its_origin_in_a_header() {
    let mut net = with_origin(3);
    let config = r#"{"name":"S","subjects":["s"],"sources":[{"name":"O","filter_subject":"o.*"}]}"#;
    net.create(config);
    net.publish("S", "s", &[], "own");
    net.pass(SECOND);
    assert_eq!(net.bodies("S"), ["own", "m1", "m2", "m3"]);
    let messages = net.messages("S");
    let identity = jetstream::source::identity(store::Timestamp(START));
    let expected = format!("O 2 o.* > o.2 {identity}");
    assert_eq!(header(&messages[2].headers, "Nats-Stream-Source"), Some(expected));
    let info = net.info("S").sources.remove(0);
    assert_eq!((info.name.as_str(), info.lag, info.seq, info.error), ("O", 0, 3, None));
    assert_eq!(info.filter_subject, "o.*");
    let (_, subject) = &net.requests[0];
    assert_eq!(subject, "$JS.API.CONSUMER.CREATE.O.JS_SRC_N6lXlrSF.o.*");
}

#[test]
fn source_in_a_chain_names_only_the_last_origin() {
    let mut net = with_origin(1);
    net.create(r#"{"name":"P","sources":[{"name":"O"}]}"#);
    net.create(r#"{"name":"Q","sources":[{"name":"P"}]}"#);
    net.pass(SECOND);
    let message = net.messages("Q").remove(0);
    assert!(header(&message.headers, "Nats-Stream-Source").unwrap().starts_with("P 1 > > o.1 "));
    assert_eq!(String::from_utf8_lossy(&message.headers).matches("Nats-Stream-Source").count(), 1);
}

#[test]
fn restarted_source_keeps_its_position_although_its_messages_are_gone() {
    let mut net = with_origin(4);
    net.create(r#"{"name":"S","sources":[{"name":"O"}],"max_msgs":1}"#);
    net.pass(SECOND);
    net.remove("S", 4);
    net.publish("O", "o.5", &[], "m5");
    net.restart("S");
    net.pass(5 * SECOND);
    assert_eq!(net.bodies("S"), ["m5"]);
    assert_eq!(net.stream("S").state().last_sequence, 5);
}

#[test]
fn restored_stream_resumes_its_sources_where_the_backup_ends() {
    let mut net = with_origin(5);
    net.create(r#"{"name":"P","subjects":["p.>"]}"#);
    let config =
        r#"{"name":"S","subjects":["s"],"sources":[{"name":"O","filter_subject":"o.>"},{"name":"P"}]}"#;
    net.create(config);
    net.pass(SECOND);
    net.publish("S", "s", &[], "own");
    let archive = net.archive("S");
    net.publish("O", "o.6", &[], "m6");
    net.publish("P", "p.1", &[], "p1");
    net.pass(SECOND);
    net.restore(config, &archive);
    net.pass(5 * SECOND);
    net.publish("O", "o.7", &[], "m7");
    let mut bodies = net.bodies("S");
    assert_eq!(bodies[..6], ["m1", "m2", "m3", "m4", "m5", "own"]);
    assert_eq!(bodies.pop().as_deref(), Some("m7"));
    bodies[6..].sort();
    assert_eq!(bodies[6..], ["m6", "p1"]);
    // The position includes messages that the new limits have dropped.
    let archive = net.archive("S");
    net.restore(r#"{"name":"S","sources":[{"name":"O","filter_subject":"o.>"}],"max_msgs":1}"#, &archive);
    net.publish("O", "o.8", &[], "m8");
    net.pass(5 * SECOND);
    assert_eq!((net.bodies("S"), net.stream("S").state().last_sequence), (vec!["m8".to_owned()], 10));
}

#[test]
fn source_that_is_added_again_finds_its_position_in_stored_headers() {
    let mut net = with_origin(3);
    let with = r#"{"name":"S","subjects":["s"],"sources":[{"name":"O"}]}"#;
    net.create(with);
    net.pass(SECOND);
    net.update(r#"{"name":"S","subjects":["s"]}"#);
    assert!(net.info("S").sources.is_empty());
    net.publish("O", "o.4", &[], "m4");
    net.pass(SECOND);
    net.update(with);
    net.pass(SECOND);
    assert_eq!(net.bodies("S"), ["m1", "m2", "m3", "m4"]);
    assert!(net.requests.iter().any(|(operation, _)| operation == "DELETE"));
}

#[test]
fn promoted_mirror_takes_nothing_more_from_its_origin() {
    let mut net = with_origin(2);
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    net.pass(SECOND);
    net.update(r#"{"name":"M","subjects":["m"]}"#);
    assert_eq!(net.info("M").mirror, None);
    net.publish("O", "o.3", &[], "m3");
    net.publish("M", "m", &[], "own");
    net.pass(20 * SECOND);
    assert_eq!(net.bodies("M"), ["m1", "m2", "own"]);
}

#[test]
fn deleted_origin_is_retried_with_backoff_and_only_a_source_reads_its_successor() {
    let mut net = with_origin(2);
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    net.create(r#"{"name":"S","sources":[{"name":"O"}]}"#);
    net.pass(SECOND);
    net.delete("O");
    net.pass(30 * SECOND);
    let (mirror, source) = (net.mirror("M"), net.info("S").sources.remove(0));
    assert_eq!(mirror.error.map(|error| error.err_code), Some(10059));
    assert_eq!(source.error.map(|error| error.err_code), Some(10059));
    let before = net.consumer_requests();
    net.pass(600 * SECOND);
    let tries = net.consumer_requests() - before;
    assert!((2 * 9..=2 * 12).contains(&tries), "{tries} requests in ten minutes");
    net.create(ORIGIN);
    for number in 1..=4 {
        net.publish("O", "o.x", &[], &format!("n{number}"));
    }
    net.pass(120 * SECOND);
    assert_eq!(net.bodies("M"), ["m1", "m2"]);
    assert_eq!(net.bodies("S"), ["m1", "m2", "n1", "n2", "n3", "n4"]);
    assert_eq!(net.mirror("M").error.map(|error| error.err_code), Some(10029));
    assert_eq!(net.info("S").sources[0].seq, 4);
}

#[test]
fn flow_control_is_answered_once_the_earlier_messages_are_stored() {
    let mut net = Network::new(3);
    net.create(r#"{"name":"O","subjects":["o"],"retention":"workqueue"}"#);
    net.create(r#"{"name":"S","sources":[{"name":"O"}]}"#);
    net.pass(SECOND);
    let body = "x".repeat(512 * 1024);
    net.held.insert("S".to_owned());
    for _ in 0..4 {
        net.publish("O", "o", &[], &body);
    }
    net.pass(3 * SECOND);
    let answers =
        |net: &Network| net.sent.iter().filter(|send| send.subject.starts_with(b"$JS.FC.O.")).count();
    assert_eq!((answers(&net), net.messages("O").len()), (0, 4));
    net.held.clear();
    net.pass(3 * SECOND);
    assert!(answers(&net) > 0);
    assert_eq!(net.messages("S").len(), 4);
    let answer = net.sent.iter().find(|send| send.subject.starts_with(b"$JS.FC.O.")).unwrap();
    assert!(header(&answer.headers, "Nats-Last-Stream").is_some(), "{answer:?}");
    assert!(net.messages("O").len() < 4, "nothing was acknowledged");
}

#[test]
fn refused_messages_are_fetched_again_when_there_is_room() {
    let mut net = with_origin(4);
    net.create(r#"{"name":"S","sources":[{"name":"O"}],"discard":"new","max_msgs":2}"#);
    net.pass(10 * SECOND);
    assert_eq!(net.bodies("S"), ["m1", "m2"]);
    net.remove("S", 1);
    net.remove("S", 2);
    net.pass(10 * SECOND);
    assert_eq!(net.bodies("S"), ["m3", "m4"]);
}

#[test]
fn duplicates_are_dropped_without_a_new_consumer() {
    let mut net = with_origin(0);
    net.create(r#"{"name":"S","subjects":["s"],"sources":[{"name":"O"}],"duplicate_window":60000000000}"#);
    net.pass(SECOND);
    net.publish("S", "s", &["Nats-Msg-Id: 1"], "own");
    net.publish("O", "o.1", &["Nats-Msg-Id: 1"], "again");
    net.publish("O", "o.2", &["Nats-Msg-Id: 2"], "new");
    assert_eq!(net.bodies("S"), ["own", "new"]);
    net.pass(20 * SECOND);
    assert_eq!(net.consumer_requests(), 1);
}

#[test]
fn counters_of_several_streams_add_up() {
    let mut net = Network::new(5);
    for name in ["A", "B"] {
        net.create(&format!(r#"{{"name":"{name}","subjects":["{name}.*"],"allow_msg_counter":true}}"#));
        for value in ["+5", "-2"] {
            net.publish(name, &format!("{name}.c"), &[&format!("Nats-Incr: {value}")], "");
        }
    }
    let source = |name: &str| {
        format!(
            r#"{{"name":"{name}","subject_transforms":[{{"src":"{name}.*","dest":"sum.{{{{wildcard(1)}}}}"}}]}}"#
        )
    };
    net.create(&format!(
        r#"{{"name":"S","subjects":["sum.*"],"allow_msg_counter":true,"sources":[{},{}]}}"#,
        source("A"),
        source("B")
    ));
    net.pass(SECOND);
    net.publish("S", "sum.c", &["Nats-Incr: 10"], "");
    let last = net.messages("S").pop().unwrap();
    assert_eq!(&*last.payload, b"{\"val\":\"16\"}");
    let origins = r#"{"A":{"A.c":"3"},"B":{"B.c":"3"}}"#;
    assert_eq!(header(&last.headers, "Nats-Counter-Sources").as_deref(), Some(origins));
    let increments: BTreeMap<u64, Option<String>> = net
        .messages("S")
        .iter()
        .map(|message| (message.sequence, header(&message.headers, "Nats-Incr")))
        .collect();
    let text = |number: u64| increments[&number].clone().unwrap();
    assert_eq!((1..=5).map(text).collect::<Vec<_>>().len(), 5);
    assert_eq!((1..=4).map(|number| text(number).parse::<i64>().unwrap()).sum::<i64>(), 6);
}

#[test]
fn configured_consumer_is_reset_and_acknowledged_once_messages_are_stored() {
    let mut net = Network::new(6);
    net.create(r#"{"name":"O","subjects":["o"],"retention":"workqueue"}"#);
    let consumer = r#"{"durable_name":"D","name":"D","deliver_subject":"d.x","ack_policy":"flow_control","idle_heartbeat":1000000000,"flow_control":true,"max_ack_pending":10}"#;
    let config = serde_json::from_str(consumer).unwrap();
    net.request(
        "O",
        jetstream::Request::CreateConsumer {
            config,
            action: api::jetstream::consumer::ConsumerAction::default(),
            pedantic: false,
            if_new: None,
        },
    );
    for number in 0..30 {
        net.publish("O", "o", &[], &number.to_string());
    }
    net.create(r#"{"name":"S","sources":[{"name":"O","consumer":{"name":"D","deliver_subject":"d.x"}}]}"#);
    net.pass(20 * SECOND);
    let expected: Vec<String> = (0..30).map(|number| number.to_string()).collect();
    assert_eq!(net.bodies("S"), expected);
    assert_eq!(net.messages("O").len(), 0);
    assert!(net.requests.iter().all(|(operation, _)| operation == "RESET"), "{:?}", net.requests);
    assert_eq!(net.requests.len(), 1);
}

#[test]
fn work_queue_origin_is_drained() {
    for reader in [r#"{"name":"R","mirror":{"name":"O"}}"#, r#"{"name":"R","sources":[{"name":"O"}]}"#] {
        let mut net = Network::new(7);
        net.create(r#"{"name":"O","subjects":["o"],"retention":"workqueue"}"#);
        net.publish("O", "o", &[], "before");
        net.create(reader);
        net.publish("O", "o", &[], "after");
        net.pass(2 * SECOND);
        assert_eq!((net.bodies("R").len(), net.messages("O").len()), (2, 0), "{reader}");
        net.publish("O", "o", &[], "later");
        net.pass(2 * SECOND);
        assert_eq!((net.bodies("R").len(), net.messages("O").len()), (3, 0), "{reader}");
    }
}

#[test]
fn silence_and_lost_messages_end_in_one_new_consumer_each() {
    let mut net = with_origin(3);
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    net.pass(SECOND);
    let before = net.consumer_requests();
    net.loss = 1;
    net.publish("O", "o.4", &[], "m4");
    net.loss = 0;
    net.publish("O", "o.5", &[], "m5");
    net.pass(5 * SECOND);
    assert_eq!(net.bodies("M"), ["m1", "m2", "m3", "m4", "m5"]);
    assert_eq!(net.consumer_requests() - before, 1);
    net.loss = 1;
    net.pass(15 * SECOND);
    net.loss = 0;
    net.publish("O", "o.6", &[], "m6");
    net.pass(40 * SECOND);
    assert_eq!(net.messages("M"), net.messages("O"));
    assert!(net.now() > START);
}

#[test]
fn updated_sources_continue_at_the_position_of_the_work_queue() {
    let mut net = Network::new(8);
    net.create(r#"{"name":"O","subjects":["o.*"],"retention":"workqueue"}"#);
    net.create(r#"{"name":"S","sources":[{"name":"O","filter_subject":"o.a"}]}"#);
    for subject in ["o.b", "o.a"] {
        net.publish("O", subject, &[], subject);
    }
    net.pass(3 * SECOND);
    assert_eq!((net.bodies("S"), net.bodies("O")), (vec!["o.a".to_owned()], vec!["o.b".to_owned()]));
    let asked = net.requests.len();
    // A new start sequence does not restart the source.
    net.update(r#"{"name":"S","sources":[{"name":"O","filter_subject":"o.a","opt_start_seq":1}]}"#);
    net.pass(3 * SECOND);
    assert_eq!(net.requests.len(), asked);
    // A new filter inherits the consumer, so the messages that the old filter skipped stay skipped.
    net.update(r#"{"name":"S","sources":[{"name":"O"}]}"#);
    net.publish("O", "o.b", &[], "new");
    net.pass(5 * SECOND);
    assert_eq!(
        (net.bodies("S"), net.bodies("O")),
        (vec!["o.a".to_owned(), "new".to_owned()], vec!["o.b".to_owned()])
    );
    // Two sources of one origin use other consumer names, and the old consumer is deleted.
    net.update(r#"{"name":"S","sources":[{"name":"O"},{"name":"O","filter_subject":"o.c"}]}"#);
    net.pass(5 * SECOND);
    assert_eq!(net.info("O").state.consumer_count, 2);
}

#[test]
fn a_mirror_resumes_within_seconds_of_a_restart_on_either_side() {
    // The restarted stream, how long all messages are lost afterwards, and the time to resume after that.
    for (restarted, outage, within) in [("M", 1, 2), ("O", 0, 1), ("O", 1, 5), ("O", 60, 9)] {
        let mut net = with_origin(1);
        net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
        net.pass(3 * SECOND);
        net.loss = u64::from(outage > 0);
        net.restart(restarted);
        net.pass(outage * SECOND);
        net.loss = 0;
        net.publish("O", "o.2", &[], "m2");
        net.pass(within * SECOND);
        assert_eq!(net.bodies("M"), ["m1", "m2"], "{restarted} after {outage} s");
    }
}

#[test]
fn an_origin_behind_a_cut_link_is_asked_once_a_minute_and_as_soon_as_the_link_returns() {
    let mut net = Network::new(1);
    net.create(r#"{"name":"M","mirror":{"name":"O","external":{"api":"$JS.far.API"}}}"#);
    net.pass(600 * SECOND);
    net.sent.clear();
    net.pass(640 * SECOND);
    assert!((9..=11).contains(&net.sent.len()), "{} requests", net.sent.len());

    net.sent.clear();
    while net.sent.is_empty() {
        net.pass(SECOND);
    }
    net.pass(10 * SECOND);
    net.sent.clear();
    net.add_interest("$JS.far.API.CONSUMER.CREATE.O");
    net.pass(2 * SECOND);
    assert_eq!(net.sent.len(), 1);
}

#[test]
fn messages_that_the_origin_sent_before_its_answer_are_not_skipped() {
    for reader in [r#"{"name":"R","mirror":{"name":"O"}}"#, r#"{"name":"R","sources":[{"name":"O"}]}"#] {
        let mut net = with_origin(3);
        net.answers_late = true;
        net.create(reader);
        net.pass(SECOND);
        assert_eq!(net.bodies("R"), ["m1", "m2", "m3"], "{reader}");
    }
}

#[test]
fn a_mirror_records_the_lineage_of_its_origin() {
    let mut net = with_origin(2);
    net.create(r#"{"name":"M","mirror":{"name":"O"}}"#);
    net.pass(SECOND);
    let has_recorded =
        |net: &Network| jetstream::stream::backup::extras(net.stream("M")) != Default::default();
    assert_eq!((net.bodies("M").len(), has_recorded(&net)), (2, true));
    net.publish("O", "o.3", &[], "m3");
    net.restart("M");
    assert_eq!((net.bodies("M").len(), has_recorded(&net)), (3, true));
}

#[test]
fn a_source_that_is_restored_from_a_snapshot_does_not_take_its_removed_messages_again() {
    let (mut net, config) = (with_origin(2), r#"{"name":"S","sources":[{"name":"O"}]}"#);
    net.create(config);
    net.pass(SECOND);
    net.remove("S", 2);
    let archive = net.archive("S");
    net.restore(config, &archive);
    net.publish("O", "o.3", &[], "m3");
    net.pass(5 * SECOND);
    assert_eq!(net.bodies("S"), ["m1", "m3"]);
}

#[test]
fn a_source_that_connects_late_skips_nothing_because_of_newer_messages_in_its_stream() {
    for start in ["", r#","opt_start_time":"2001-01-01T00:00:00Z""#] {
        let mut net = Network::new(1);
        net.create(&format!(
            r#"{{"name":"S","subjects":["s"],"max_msgs_per_subject":1,"sources":[{{"name":"O"{start}}}]}}"#
        ));
        net.pass(SECOND);
        net.create(ORIGIN);
        net.publish("O", "o.1", &[], "m1");
        net.pass(SECOND / 1000);
        net.publish("S", "s", &[], "replaced");
        net.publish("S", "s", &[], "own");
        net.pass(60 * SECOND);
        assert_eq!(net.bodies("S"), ["own", "m1"], "{start}");
    }
}

#[test]
fn a_start_sequence_holds_for_a_stream_that_has_removed_messages_and_restarts() {
    let mut net = with_origin(1);
    net.create(r#"{"name":"S","subjects":["s"]}"#);
    net.publish("S", "s", &[], "removed");
    net.publish("S", "s", &[], "own");
    net.remove("S", 1);
    net.update(r#"{"name":"S","subjects":["s"],"sources":[{"name":"O","opt_start_seq":1}]}"#);
    net.restart("S");
    net.pass(5 * SECOND);
    assert_eq!(net.bodies("S"), ["own", "m1"]);
}

#[test]
fn a_source_without_messages_keeps_its_start_through_a_restart_and_a_restore() {
    let config = r#"{"name":"S","subjects":["s"],"max_msgs_per_subject":1,"sources":[{"name":"O"}]}"#;
    for is_restored in [false, true] {
        let mut net = with_origin(1);
        let origin = net.archive("O");
        net.create(config);
        net.pass(SECOND);
        net.publish("S", "s", &[], "replaced");
        net.publish("S", "s", &[], "own");
        if is_restored {
            let archive = net.archive("S");
            net.restore(config, &archive);
        } else {
            net.restart("S");
        }
        net.restore(ORIGIN, &origin);
        net.pass(60 * SECOND);
        assert_eq!(net.bodies("S"), ["own", "m1"], "{is_restored}");
    }
}

#[test]
fn the_start_of_a_source_is_recorded_only_while_it_is_configured() {
    let mut net = Network::new(1);
    let has_recorded =
        |net: &Network| jetstream::stream::backup::extras(net.stream("S")) != Default::default();
    net.create(r#"{"name":"S","subjects":["s"],"sources":[{"name":"O"}]}"#);
    assert!(has_recorded(&net));
    net.update(r#"{"name":"S","subjects":["s"]}"#);
    assert!(!has_recorded(&net));
}

#[test]
fn a_source_that_is_added_to_a_stream_at_its_limit_copies_the_backlog_of_its_origin() {
    for start in ["", r#","opt_start_time":"2001-01-01T00:00:00Z""#] {
        let mut net = with_origin(1);
        net.create(r#"{"name":"S","subjects":["s"],"max_msgs":2}"#);
        ["a", "b", "c"].into_iter().for_each(|body| net.publish("S", "s", &[], body));
        net.update(&format!(
            r#"{{"name":"S","subjects":["s"],"max_msgs":2,"sources":[{{"name":"O"{start}}}]}}"#
        ));
        net.pass(5 * SECOND);
        assert_eq!(net.bodies("S"), ["c", "m1"], "{start}");
    }
}
