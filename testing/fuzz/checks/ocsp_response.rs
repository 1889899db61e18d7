//! Any bytes as an OCSP response: verification does not panic, and accepts only what the CA signed.

use std::sync::LazyLock;

use pki::ocsp::{Query, Status};

/// A time at which the responses of the corpus are current.
pub(crate) const NOW: i64 = 1_798_234_941;

/// The certificate that the corpus is about.
pub(crate) static QUERY: LazyLock<Query> = LazyLock::new(|| {
    let leaf = include_bytes!("../../../crates/pki/tests/testdata/ocsp/leaf.der");
    let ca = include_bytes!("../../../crates/pki/tests/testdata/ocsp/ca.der");
    Query::with_issuer_among(leaf, &[ca.as_slice().into()]).unwrap()
});

pub(crate) fn check(data: &[u8]) {
    let Ok(answer) = QUERY.verify(data, NOW) else { return };
    assert_ne!(answer.status, Status::Unknown);
    assert!((NOW - 120..NOW).contains(&answer.this_update));
    assert_eq!(answer.next_update, Some(answer.this_update + 3600));
}
