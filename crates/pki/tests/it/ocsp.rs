//! Requests and responses of `openssl ocsp`.

use std::time::Duration;

use pki::ocsp::{Answer, Error, Freshness, Query, Status, must_staple};

use crate::ocsp_response::{NOW, QUERY};

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/tests/testdata/ocsp/{name}.der", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

#[test]
fn the_request_is_the_one_that_openssl_writes() {
    assert_eq!(QUERY.request().unwrap(), file("request"));
    assert_eq!(QUERY.responders(), ["http://ocsp.example"]);
    assert!(must_staple(&file("leaf")) && !must_staple(&file("ca")));
    let missing = Query::with_issuer_among(&file("leaf"), &[file("leaf").into()]);
    assert_eq!(missing.unwrap_err(), Error::NoIssuer);
}

#[test]
fn only_the_issuer_and_its_responder_can_state_a_status() {
    for (name, expected) in [
        ("good", Ok(Status::Good)),
        ("revoked", Ok(Status::Revoked)),
        ("unknown", Ok(Status::Unknown)),
        ("delegated", Ok(Status::Good)),
        ("sha256-id", Ok(Status::Good)),
        ("not-delegated", Err(Error::Delegation)),
        ("foreign-responder", Err(Error::Signature)),
        ("foreign-ca", Err(Error::Signature)),
        ("other-serial", Err(Error::OtherCertificate)),
        ("other-issuer", Err(Error::OtherCertificate)),
        ("request", Err(Error::Malformed)),
    ] {
        assert_eq!(QUERY.verify(&file(name), NOW).map(|answer| answer.status), expected, "{name}");
    }
    assert_eq!(QUERY.verify(&file("delegated"), NOW + 400 * 86_400), Err(Error::Delegation));
    assert_eq!(QUERY.verify(&[0x30, 3, 0x0a, 1, 3], NOW), Err(Error::Declined("try later")));
}

#[test]
fn a_response_is_current_between_its_updates_with_skew() {
    let freshness =
        Freshness { clock_skew: Duration::from_secs(5), default_lifetime: Duration::from_secs(60) };
    for (name, lifetime) in [("good", 3600), ("no-next-update", 60)] {
        let answer: Answer = QUERY.verify(&file(name), NOW).unwrap();
        let current = [-6, -5, lifetime + 5, lifetime + 6]
            .map(|age| answer.is_current(answer.this_update + age, freshness));
        assert_eq!(current, [false, true, true, false], "{name}");
    }
}

#[test]
fn responses_survive_their_corpus_and_changes_of_it() {
    crate::mutate::replay(
        "ocsp_response",
        &[b"\x30\x00", b"\x80\x00", b"\xa0\x82", b"\xff"],
        crate::ocsp_response::check,
    );
}
