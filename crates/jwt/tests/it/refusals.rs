//! Tokens that must not decode or validate.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jwt::{AccountClaims, Error, ISSUES_MAX, KeyPair, Severity, TOKEN_BYTES_MAX, UserClaims};
use serde_json::{Value, json};

use crate::compatibility::token;

pub(crate) fn sign(payload: &Value, key: &KeyPair) -> String {
    sign_with(r#"{"typ":"JWT","alg":"ed25519-nkey"}"#, payload, key)
}

fn sign_with(header: &str, payload: &Value, key: &KeyPair) -> String {
    let signed = [header, &payload.to_string()].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()).unwrap()))
}

fn user(issuer: &str) -> Value {
    json!({"iss": issuer, "sub": KeyPair::new_user().public_key(), "nats": {"type": "user", "version": 2}})
}

#[test]
fn only_the_issuer_can_sign() {
    let (key, other) = (KeyPair::new_account(), KeyPair::new_account());
    let payload = user(&key.public_key());
    let good = sign(&payload, &key);
    assert!(UserClaims::decode(&good).is_ok());
    assert_eq!(UserClaims::decode(&sign(&payload, &other)), Err(Error::Signature));
    let (unsigned, signature) = good.rsplit_once('.').unwrap();
    assert_eq!(UserClaims::decode(&format!("{unsigned}.")), Err(Error::Signature));
    let another = sign(&user(&key.public_key()), &key);
    let spliced = format!("{}.{signature}", another.rsplit_once('.').unwrap().0);
    assert_eq!(UserClaims::decode(&spliced), Err(Error::Signature));
    let without_algorithm = sign_with(r#"{"typ":"JWT","alg":"none"}"#, &payload, &key);
    assert_eq!(UserClaims::decode(&without_algorithm), Err(Error::Header));
}

#[test]
fn the_issuer_must_be_a_whole_key_of_the_right_kind() {
    let (account, key) = (KeyPair::new_account(), KeyPair::new_user());
    assert_eq!(UserClaims::decode(&sign(&user(&key.public_key()), &key)), Err(Error::Issuer("user")));
    for issuer in ["", "A", &account.public_key()[..48], &"é".repeat(28), &account.seed().unwrap()] {
        assert_eq!(UserClaims::decode(&sign(&user(issuer), &account)), Err(Error::Issuer("user")));
    }
    assert_eq!(UserClaims::new(key.public_key()).encode(&key, 1), Err(Error::Issuer("user")));
    assert_eq!(UserClaims::new(account.public_key()).encode(&account, 1), Err(Error::Subject("user")));
}

#[test]
fn other_types_versions_and_shapes_are_refused() {
    let wrong_type = Error::Type { expected: "account", found: "activation".to_owned() };
    assert_eq!(AccountClaims::decode(&token("activation")), Err(wrong_type));
    let key = KeyPair::new_account();
    let mut payload = user(&key.public_key());
    payload["nats"]["version"] = 3.into();
    assert_eq!(UserClaims::decode(&sign(&payload, &key)), Err(Error::Version(3)));
    for text in ["", "a.b", "a.b.c.d"] {
        assert_eq!(UserClaims::decode(text), Err(Error::Shape));
    }
    let size = TOKEN_BYTES_MAX + 1;
    assert_eq!(UserClaims::decode(&".".repeat(size)), Err(Error::TooLarge(size)));
    let header = token("user").split('.').next().unwrap().to_owned();
    let deep = URL_SAFE_NO_PAD.encode(format!("{{\"nats\":{}", "[".repeat(100_000)));
    assert!(matches!(UserClaims::decode(&format!("{header}.{deep}.")), Err(Error::Json("payload", _))));
}

#[test]
fn field_names_in_another_case_still_restrict() {
    let key = KeyPair::new_account();
    let mut payload = user(&key.public_key());
    (payload["EXP"], payload["nats"]["Pub"]) = (5.into(), json!({"DENY": ["Secret"]}));
    let claims = UserClaims::decode(&sign(&payload, &key)).unwrap();
    assert_eq!((claims.expires, claims.nats.access.permissions.publish.deny), (5, vec!["Secret".to_owned()]));
}

#[test]
fn validity_includes_its_first_and_last_second() {
    let claims = UserClaims { not_before: 10, expires: 20, ..UserClaims::new("U") };
    let severities = [9, 10, 20, 21].map(|now| claims.validate(now).err().map(|issue| issue.severity));
    assert_eq!(severities, [Some(Severity::Time), None, None, Some(Severity::Time)]);
}

#[test]
fn subjects_cannot_hold_line_breaks_and_issues_are_bounded() {
    let mut claims = UserClaims::new("U");
    claims.nats.access.permissions.publish.allow = vec![format!("a\r\n{}", "b".repeat(9000)); 100];
    let issues = claims.issues(0);
    assert_eq!(issues.len(), ISSUES_MAX);
    assert!(issues[0].description.len() < 500 && !issues[0].description.contains('\n'));
}

#[test]
fn an_account_must_have_an_account_key() {
    assert!(AccountClaims::new("../../x").validate(0).is_err());
    assert!(AccountClaims::new(KeyPair::new_account().public_key()).validate(0).is_ok());
}
