//! Replays the fuzz corpus of S2 streams, and changed copies of its entries.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

#[path = "../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
#[path = "../../../testing/fuzz/checks/s2_stream.rs"]
mod s2_stream;

#[test]
fn s2_stream_survives_its_corpus_and_changes_of_it() {
    let words: &[&[u8]] =
        &[b"\xff\x06\0\0S2sTwO", b"\0\x09\0\0", b"\x80\x02\0\0", b"\x15\0\xff", b"\x19\0", b"\xf4"];
    mutate::replay("s2_stream", words, s2_stream::check);
}
