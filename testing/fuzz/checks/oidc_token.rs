//! Any bytes as a key set or token: parsing does not panic, and only claims that the issuer signed are accepted.

use std::sync::LazyLock;
use std::time::Duration;

use pki::oidc::{KeySet, Policy, Token};

static KEYS: LazyLock<KeySet> =
    LazyLock::new(|| KeySet::parse(include_bytes!("../../../crates/pki/tests/testdata/jwks.json")).unwrap());

pub(crate) fn check(data: &[u8]) {
    match KeySet::parse(data) {
        Ok(keys) => verify(include_str!("../corpus/oidc_token/rs256"), &keys),
        Err(_) => verify(&String::from_utf8_lossy(data), &KEYS),
    }
}

fn verify(token: &str, keys: &KeySet) {
    let policy =
        Policy { issuer: "https://issuer.example", audiences: &["nats".into()], clock_skew: Duration::ZERO };
    match Token::parse(token).and_then(|token| token.verify(policy, keys, 1000)) {
        Ok(verified) => assert_eq!((verified.subject.as_str(), verified.expires), ("web", 2000)),
        Err(error) => assert!(!error.to_string().contains(['\r', '\n'])),
    }
}
