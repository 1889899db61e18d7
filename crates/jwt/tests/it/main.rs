//! Tests against tokens and verdicts of the Go library, and against damaged tokens.

#![allow(clippy::unwrap_used, reason = "helpers of a test")]

mod compatibility;
#[path = "../../../../testing/fuzz/checks/jwt_claims.rs"]
mod jwt_claims;
#[path = "../../../../testing/fuzz/checks/mutate.rs"]
mod mutate;
mod refusals;

#[test]
fn claims_survive_their_corpus_and_changes_of_it() {
    let words: &[&[u8]] = &[
        b"null",
        b"-1",
        b"\"\"",
        b"[]",
        b"{}",
        b"*",
        b".>",
        b"$1",
        b" ",
        b"9223372036854775807",
        b"\\u0000",
    ];
    mutate::replay("jwt_claims", words, jwt_claims::check);
}
