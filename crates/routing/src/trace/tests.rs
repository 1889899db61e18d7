//! Tests of trace headers and latency sampling.

use super::*;
use crate::random::Random;

const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

fn block(lines: &str) -> Vec<u8> {
    format!("NATS/1.0\r\n{lines}\r\n\r\n").into_bytes()
}

#[test]
fn the_first_destination_with_a_value_counts() {
    let table = [
        ("Nats-Trace-Dest: a", Some("a")),
        ("A: b\r\nNats-Trace-Dest:\t a \r\nNats-Trace-Dest: b", Some("a")),
        ("Nats-Trace-Dest:\r\nNats-Trace-Dest: b", Some("b")),
        ("Nats-Trace-Dest: trace disabled\r\nNats-Trace-Dest: b", None),
        ("nats-trace-dest: a", None),
        ("Nats-Trace-Dest : a", None),
        ("X-Nats-Trace-Dest: a", None),
        ("A: b\nNats-Trace-Dest: a", None),
        ("Nats-Trace-Only: true", None),
    ];
    for (lines, expected) in table {
        let block = block(lines);
        let destination = Request::parse(&block).and_then(|request| request.destination);
        assert_eq!(destination, expected.map(str::as_bytes), "{lines:?}");
        assert!(expected.is_none() || may_request(&block, true), "{lines:?}");
    }
    assert_eq!(Request::parse(b"NATS/1.0 503\r\nNats-Trace-Dest: a\r\n\r\n"), None);
}

#[test]
fn traceparent_requests_a_trace_only_with_the_sampled_flag() {
    for (flags, expected) in
        [("01", true), ("0B", true), ("00", false), ("1", false), ("x1", false), ("01-0", false)]
    {
        let block = block(&format!("TraceParent: 00-a-b-{flags}\r\nNats-Trace-Only: true"));
        assert_eq!(
            Request::parse(&block).map(|request| request.is_only),
            expected.then_some(false),
            "{flags}"
        );
        assert!(may_request(&block, false) && !may_request(&block, true));
    }
    let disabled = block(&format!("traceparent: {SAMPLED}\r\nNats-Trace-Dest: trace disabled"));
    assert_eq!(Request::parse(&disabled), None);
}

#[test]
fn snappy_is_preferred_to_gzip() {
    let table = [("GZip", Encoding::Gzip), ("gzip, s2", Encoding::Snappy), ("br", Encoding::Identity)];
    for (accepted, expected) in table {
        let block = block(&format!("Nats-Trace-Dest: a\r\nAccept-Encoding: {accepted}"));
        assert_eq!(Request::parse(&block).unwrap().encoding, Some(expected));
    }
}

fn selected(lines: &str) -> Option<String> {
    let headers = Sampling::Headers.select(&block(lines), &mut Random::new(1))?;
    Some(headers.keys().cloned().collect::<Vec<_>>().join(" "))
}

#[test]
fn the_first_tracing_format_decides_about_latency() {
    let table = [
        ("uber-trace-id: a:b:c:1\r\nuberctx-user: x\r\nOther: y", Some("Uber-Trace-Id Uberctx-User")),
        ("Uber-Trace-Id: a:b:c:0\r\nX-B3-Sampled: 1", None),
        ("Uber-Trace-Id: a:b:1", None),
        ("X-B3-Sampled: 1\r\nX-B3-SpanId: s", Some("X-B3-Sampled X-B3-Spanid")),
        ("X-B3-Sampled: 0\r\nX-B3-TraceId: t", None),
        ("X-B3-TraceId: t", Some("X-B3-Traceid")),
        ("b3: t-s-1-p", Some("B3")),
        ("b3: t-s-0-p", None),
        ("b3: 0", None),
        ("traceparent: 00-t-s-01\r\ntracestate: a=b", Some("Traceparent Tracestate")),
        ("traceparent: 00-t-s-00", None),
        ("Other: y", None),
    ];
    for (lines, expected) in table {
        assert_eq!(selected(lines).as_deref(), expected, "{lines:?}");
    }
    let long = format!("tracestate: {}\r\ntraceparent: {SAMPLED}", "x".repeat(4096));
    assert_eq!(selected(&long).as_deref(), Some("Traceparent"));
}

#[test]
fn a_percentage_selects_its_share() {
    let mut random = Random::new(7);
    let mut count = |percent| {
        (0..10_000).filter(|_| Sampling::Percent(percent).select(b"", &mut random).is_some()).count()
    };
    assert_eq!(count(100), 10_000);
    assert!((50..150).contains(&count(1)));
    assert!((2300..2700).contains(&count(25)));
}
