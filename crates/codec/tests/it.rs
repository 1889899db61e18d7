//! Replays the fuzz corpora of header blocks and S2 streams, and changed copies of their entries.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../testing/fuzz/checks/header.rs"]
mod header;
#[path = "../../../testing/fuzz/checks/header_modes.rs"]
mod header_modes;
#[path = "../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
#[path = "../../../testing/fuzz/checks/s2_stream.rs"]
mod s2_stream;

const HEADER_WORDS: &[&[u8]] =
    &[b"NATS/1.0", b"\r\n", b"\n", b"\r", b":", b": ", b"\t", b" 503", b"Nats-Msg-Id", b"X-"];

#[test]
fn header_block_survives_its_corpus_and_changes_of_it() {
    mutate::replay("header", HEADER_WORDS, header::check);
}

#[test]
fn header_modes_follow_their_models_and_agree_on_well_formed_blocks() {
    mutate::replay("header_modes", HEADER_WORDS, header_modes::check);
}

#[test]
fn s2_stream_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] =
        &[b"\xff\x06\0\0S2sTwO", b"\0\x09\0\0", b"\x80\x02\0\0", b"\x15\0\xff", b"\x19\0", b"\xf4"];
    mutate::replay("s2_stream", words, s2_stream::check);
}
