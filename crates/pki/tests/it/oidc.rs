//! Token signatures, claims and key selection.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use pki::oidc::{Error, KeySet, KeySetError, Policy, TOKEN_BYTES_MAX, Token};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

const ISSUER: &str = "https://issuer.example";
const JWKS: &str = include_str!("../testdata/jwks.json");

/// The expiry of a token that is accepted at time 1000, with 10 s of skew.
fn verify(token: &str, keys: &Value) -> Result<i64, Error> {
    let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
    let audiences = ["other".into(), "nats".into()];
    let policy = Policy { issuer: ISSUER, audiences: &audiences, clock_skew: Duration::from_secs(10) };
    Token::parse(token)?.verify(policy, &keys, 1000).map(|verified| verified.expires)
}

/// `base` with the members of `changes`; null removes one.
fn merged(mut base: Value, changes: &Value) -> Value {
    let members = base.as_object_mut().unwrap();
    members.extend(changes.as_object().unwrap().clone());
    members.retain(|_, value| !value.is_null());
    base
}

/// Signs and verifies a valid token after changing its header, its claims and the issuer's key.
fn outcome(header: &Value, claims: &Value, key: &Value) -> Result<i64, Error> {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap();
    let header = merged(json!({"alg": "EdDSA", "kid": "a"}), header);
    let claims = merged(json!({"iss": ISSUER, "aud": "nats", "sub": "web", "exp": 2000}), claims);
    let key = merged(
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": BASE64.encode(pair.public_key())}),
        key,
    );
    let signed = format!("{}.{}", BASE64.encode(header.to_string()), BASE64.encode(claims.to_string()));
    let token = format!("{signed}.{}", BASE64.encode(pair.sign(signed.as_bytes())));
    verify(&token, &json!({"keys": [{"kty": "oct", "kid": "a", "k": "AA"}, 7, key]}))
}

#[test]
fn every_algorithm_verifies_and_detects_changed_claims() {
    let tokens: BTreeMap<String, String> =
        serde_json::from_str(include_str!("../testdata/tokens.json")).unwrap();
    let keys = serde_json::from_str(JWKS).unwrap();
    let forged =
        BASE64.encode(json!({"iss": ISSUER, "aud": "nats", "sub": "admin", "exp": 2000}).to_string());
    assert_eq!(tokens.len(), 10);
    for (algorithm, token) in tokens {
        assert_eq!(verify(&token, &keys), Ok(2010), "{algorithm}");
        let changed = token.replace(token.split('.').nth(1).unwrap(), &forged);
        assert_eq!(verify(&changed, &keys), Err(Error::Signature), "{algorithm}");
    }
}

#[test]
fn registered_claims_are_checked() {
    for (claims, expected) in [
        (json!({"aud": ["x", "nats"]}), Ok(2010)),
        (json!({"exp": 991.5, "nbf": 1010}), Ok(1001)),
        (json!({"exp": 1e300}), Ok(i64::MAX)),
        (json!({"exp": 990}), Err(Error::Expired(10))),
        (json!({"exp": null}), Err(Error::Claim("exp"))),
        (json!({"exp": "2000"}), Err(Error::Claim("exp"))),
        (json!({"nbf": 1011}), Err(Error::NotYetValid(11))),
        (json!({"nbf": "1011"}), Err(Error::Claim("nbf"))),
        (json!({"aud": null}), Err(Error::Claim("aud"))),
        (json!({"aud": []}), Err(Error::Audience("[]".into()))),
        (json!({"aud": "nats\n"}), Err(Error::Audience(r#""nats\n""#.into()))),
        (json!({"iss": format!("{ISSUER}/")}), Err(Error::Issuer(format!("\"{ISSUER}/\"")))),
        (json!({"sub": ""}), Err(Error::Claim("sub"))),
        (json!({"padding": "x".repeat(TOKEN_BYTES_MAX)}), Err(Error::Malformed)),
    ] {
        assert_eq!(outcome(&json!({}), &claims, &json!({})), expected, "{claims}");
    }
}

#[test]
fn the_key_must_fit_the_header() {
    for (header, key, expected) in [
        (json!({"kid": null}), json!({}), Ok(2010)),
        (json!({}), json!({"kid": null, "use": "sig", "key_ops": ["verify"]}), Ok(2010)),
        (json!({"kid": "b"}), json!({}), Err(Error::UnknownKey)),
        (json!({}), json!({"use": "enc"}), Err(Error::UnknownKey)),
        (json!({}), json!({"key_ops": ["encrypt"]}), Err(Error::UnknownKey)),
        (json!({"alg": "ES256"}), json!({}), Err(Error::UnknownKey)),
        (json!({"alg": "none"}), json!({}), Err(Error::Algorithm("\"none\"".into()))),
        (json!({"alg": "HS256"}), json!({}), Err(Error::Algorithm("\"HS256\"".into()))),
        (json!({"crit": ["b64"]}), json!({}), Err(Error::Critical)),
    ] {
        assert_eq!(outcome(&header, &json!({}), &key), expected, "{header} {key}");
    }
    let token = include_str!("../../../../testing/fuzz/corpus/oidc_token/rs256");
    let mut keys: Value = serde_json::from_str(JWKS).unwrap();
    keys["keys"][0]["alg"] = "PS256".into();
    assert_eq!(verify(token, &keys), Err(Error::UnknownKey));
}

#[test]
fn key_sets_skip_short_rsa_keys_and_are_limited() {
    let rsa = |bytes: usize| json!({"kty": "RSA", "e": "AQAB", "n": BASE64.encode(vec![255; bytes])});
    let parse = |keys: Vec<Value>| KeySet::parse(json!({"keys": keys}).to_string().as_bytes());
    assert_eq!(parse(vec![rsa(128), rsa(256)]).unwrap().count(), 1);
    assert!(matches!(parse(vec![rsa(256); 257]), Err(KeySetError::TooLarge(257))));
    assert!(matches!(KeySet::parse(b"{}"), Err(KeySetError::Malformed(_))));
}

#[test]
fn tokens_survive_their_corpus_and_changes_of_it() {
    crate::mutate::replay("oidc_token", &[b".", b"e30", b"=", b"\"", b"AAAA"], crate::oidc_token::check);
}
