//! Agreement with the Go library.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jwt::{
    AccountClaims, ActivationClaims, AuthorizationRequestClaims, Body, Claims, ExportType, GenericClaims,
    KeyPair, NatsLimits, OperatorClaims, UserClaims,
};
use serde_json::{Value, json};

use crate::refusals::sign;

/// After the tokens' `nbf` and before their `exp`.
const NOW: i64 = 2_000_000_000;

pub(crate) fn token(name: &str) -> String {
    let tokens: Value = serde_json::from_str(include_str!("data/tokens.json")).unwrap();
    tokens[name].as_str().unwrap().to_owned()
}

fn assert_same_json<T: Body>(name: &str) {
    let token = token(name);
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap();
    let claims = Claims::<T>::decode(&token).unwrap();
    assert_eq!(claims.to_json(), serde_json::from_slice::<Value>(&payload).unwrap(), "{name}");
    assert_eq!(claims.validate(NOW), Ok(()), "{name}");
}

#[test]
fn every_field_of_every_type_is_decoded() {
    assert_same_json::<jwt::Operator>("operator");
    assert_same_json::<jwt::Account>("account");
    assert_same_json::<jwt::User>("user");
    assert_same_json::<jwt::Activation>("activation");
    assert_same_json::<jwt::AuthorizationRequest>("request");
    assert_same_json::<jwt::AuthorizationResponse>("response");
    assert_same_json::<jwt::Generic>("generic");
}

#[test]
fn the_chain_of_trust_can_be_followed() {
    let operator = OperatorClaims::decode(&token("operator")).unwrap();
    let account = AccountClaims::decode(&token("account")).unwrap();
    assert_eq!(operator.account_signers().collect::<Vec<_>>(), [&account.issuer], "the operator is strict");
    assert_eq!(jwt::unverified_expiry(&token("account")), Ok(4_102_444_800));
    let mut user = UserClaims::decode(&token("user")).unwrap();
    assert_eq!(user.account(), account.subject);
    assert!(account.signed_user(&user) && account.nats.signing_keys.scope(&user.issuer).is_none());
    assert_eq!(user.nats.access.times[0].seconds(), Some((22 * 3600, 2 * 3600 + 30 * 60 + 1)));
    let revocations = &account.nats.revocations;
    assert!(revocations.is_revoked(&user.subject, 50) && !revocations.is_revoked(&user.subject, 51));
    user.nats.issuer_account.clear();
    assert!(!account.signed_user(&user));

    let scoped = UserClaims::decode(&token("scoped_user")).unwrap();
    assert!(scoped.nats.access.is_empty() && account.signed_user(&scoped));
    let template = &account.nats.signing_keys.scope(&scoped.issuer).unwrap().template;
    assert_eq!(template.permissions.publish.allow, ["{{name()}}.>"]);
    let deletion = GenericClaims::decode(&token("generic")).unwrap();
    assert_eq!(deletion.nats.0["accounts"], json!([account.subject]));
}

#[test]
fn version_1_tokens_are_upgraded() {
    let operator = OperatorClaims::decode(&token("operator_v1")).unwrap();
    assert_eq!((operator.version, operator.account_signers().count()), (1, 2));
    let account = AccountClaims::decode(&token("account_v1")).unwrap();
    assert_eq!(account.validate(NOW), Ok(()));
    assert_eq!((account.nats.limits.conn, &account.nats.tags[..]), (5, &["old".to_owned()][..]));
    let import = &account.nats.imports[0];
    assert_eq!((import.remote(), import.local().as_str()), ("svc", "local"));
    let activation = ActivationClaims::decode(&token("activation_v1")).unwrap();
    assert_eq!(
        (activation.nats.kind, &activation.nats.issuer_account),
        (ExportType::Service, &import.account)
    );
    let user = UserClaims::decode(&token("user_v1")).unwrap();
    assert!(account.signed_user(&user));
    assert_eq!(user.nats.access.limits, NatsLimits::UNLIMITED);
    assert_eq!(user.nats.access.src, ["10.0.0.0/8", "192.168.0.0/16"]);
    assert_eq!(user.nats.access.permissions.publish.deny, ["x"]);
}

#[test]
fn validation_gives_the_same_verdicts() {
    fn is_valid<T: Body>(token: &str) -> bool {
        Claims::<T>::decode(token).is_ok_and(|claims| claims.validate(NOW).is_ok())
    }
    let (operator, account) = (KeyPair::new_operator(), KeyPair::new_account());
    for line in include_str!("data/verdicts.txt").lines() {
        let [verdict, kind, subject, nats] = line.splitn(4, ' ').collect::<Vec<_>>().try_into().unwrap();
        let mut nats: Value = serde_json::from_str(nats).unwrap();
        (nats["type"], nats["version"]) = (kind.into(), 2.into());
        let by = |key: &KeyPair| sign(&json!({"iss": key.public_key(), "sub": subject, "nats": nats}), key);
        let is_valid = match kind {
            "operator" => is_valid::<jwt::Operator>(&by(&operator)),
            "account" => is_valid::<jwt::Account>(&by(&operator)),
            "user" => is_valid::<jwt::User>(&by(&account)),
            _ => is_valid::<jwt::Activation>(&by(&account)),
        };
        assert_eq!(is_valid, verdict == "valid", "{line}");
    }
}

#[test]
fn credentials_files_are_read_and_written() {
    let user = token("user");
    let key = jwt::creds::key_pair(&token("creds")).unwrap();
    assert_eq!(key.public_key(), UserClaims::decode(&user).unwrap().subject);
    let written = jwt::creds::format(&user, &key.seed().unwrap());
    for text in [token("creds"), token("creds").replace('\n', "\r\n"), written.clone()] {
        assert_eq!(jwt::creds::jwt(&text), user);
        assert_eq!(jwt::creds::key_pair(&text).unwrap().public_key(), key.public_key());
    }
    assert_eq!(jwt::creds::jwt(&format!(" {user}\n")), user);
    assert_eq!(jwt::creds::login(&format!("creds: \"{}\"", written.trim_end())).unwrap().0, user);
    assert!(jwt::creds::key_pair(&jwt::creds::decorate("user", &user)).is_none());
}

#[test]
fn a_login_ignores_blanks_around_lines_and_needs_both_parts() {
    let (user, creds) = (token("user"), token("creds"));
    let seed = jwt::creds::key_pair(&creds).unwrap().seed().unwrap();
    for text in [creds.replace('\n', " \t\r\n"), creds.replace('\n', "\n  "), creds.trim_end().to_owned()] {
        let (token, key) = jwt::creds::login(&text).unwrap();
        assert_eq!((token, key.seed().unwrap()), (user.as_str(), seed.clone()));
    }
    let (only_jwt, only_seed) = (jwt::creds::decorate("user", &user), jwt::creds::decorate("user", &seed));
    for text in [format!("{only_seed}{only_jwt}"), format!("{user}\n{seed}"), only_jwt, only_seed, seed] {
        assert!(jwt::creds::login(&text).is_none());
    }
}

#[test]
fn encoding_computes_the_same_id() {
    let key = jwt::creds::key_pair(&token("creds")).unwrap();
    let theirs = GenericClaims::decode(&token("generic_by_user")).unwrap();
    let mut ours = theirs.clone();
    assert_eq!(GenericClaims::decode(&ours.encode(&key, theirs.issued_at).unwrap()).unwrap(), theirs);
}

#[test]
fn debug_output_omits_a_clients_password() {
    let request = AuthorizationRequestClaims::decode(&token("request")).unwrap();
    assert_eq!(request.nats.connect_opts.pass, "hunter2");
    assert!(!format!("{request:?}").contains("hunter2"));
}
