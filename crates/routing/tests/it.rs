//! Replays the fuzz corpus of the trace headers, and mutations of its entries.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
#[path = "../../../testing/fuzz/checks/trace_headers.rs"]
mod trace_headers;

#[test]
fn trace_headers_survive_their_corpus_and_mutations_of_it() {
    let words: &[&[u8]] = &[
        b"\r\n",
        b"\n",
        b":",
        b" ",
        b"-01",
        b"Nats-Trace-Dest",
        b"Nats-Trace-Hop",
        b"Nats-Trace-Only: 1\r\n",
        b"trace disabled",
        b"traceparent",
    ];
    mutate::replay("trace_headers", words, trace_headers::check);
}
