//! What must hold for any bytes taken for a JWT, a credentials file or the payload of a signed JWT.

use std::fmt::Debug;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jwt::{Body, Claims, KeyPair};
use nkeys::KeyPairType;

/// The keys that replace `@O`, `@A` and `@N` in a payload.
static KEYS: LazyLock<[(&str, KeyPair); 3]> = LazyLock::new(|| {
    [("@O", KeyPairType::Operator), ("@A", KeyPairType::Account), ("@N", KeyPairType::Server)]
        .map(|(name, kind)| (name, KeyPair::new_from_raw(kind, [7; 32]).unwrap()))
});

/// A fuzzer cannot forge signatures, so JSON input is also signed, to reach the checks behind the signature.
pub(crate) fn check(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = jwt::creds::key_pair(&text);
    drop(jwt::UserClaims::decode(jwt::creds::jwt(&text)));
    if serde_json::from_str::<serde_json::Value>(&text).is_err() {
        return;
    }
    let payload =
        KEYS.iter().fold(text.into_owned(), |text, (name, key)| text.replace(name, &key.public_key()));
    let is_v1 = payload.starts_with("{\"type\"");
    let header = URL_SAFE_NO_PAD.encode(r#"{"typ":"JWT","alg":"ed25519-nkey"}"#);
    let payload = URL_SAFE_NO_PAD.encode(payload);
    let signed = if is_v1 { payload.clone() } else { format!("{header}.{payload}") };
    // All three keys have the same seed.
    let signature = URL_SAFE_NO_PAD.encode(KEYS[0].1.sign(signed.as_bytes()).unwrap());
    let token = format!("{header}.{payload}.{signature}");
    round_trip::<jwt::Operator>(&token);
    round_trip::<jwt::Account>(&token);
    round_trip::<jwt::User>(&token);
    round_trip::<jwt::Activation>(&token);
    round_trip::<jwt::AuthorizationRequest>(&token);
    round_trip::<jwt::AuthorizationResponse>(&token);
    drop(jwt::GenericClaims::decode(&token));
    if let Ok(account) = jwt::AccountClaims::decode(&token) {
        let mut user = jwt::UserClaims::new("U");
        (user.name, user.nats.tags) = (account.name.clone(), account.nats.tags.clone());
        for scope in account.nats.signing_keys.0.values().flatten() {
            drop(scope.apply(&user, &account));
        }
    }
}

/// Decoded claims can be validated, and encoding them loses nothing.
fn round_trip<T: Body + PartialEq + Debug>(token: &str) {
    let Ok(mut claims) = Claims::<T>::decode(token) else { return };
    let is_refused = claims.issues(1000).iter().any(|issue| issue.severity != jwt::Severity::Warning);
    assert_eq!(claims.validate(1000).is_err(), is_refused);
    let Some((_, key)) = KEYS.iter().find(|(_, key)| key.public_key() == claims.issuer) else { return };
    if let Ok(encoded) = claims.encode(key, 1000) {
        assert_eq!(Claims::<T>::decode(&encoded).unwrap(), claims);
    }
}
