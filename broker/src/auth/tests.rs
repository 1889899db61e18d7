//! Who gets in, and with which rights.

use std::collections::BTreeMap;

use config::Secret;
use config::lang::Source;
use config::options::ConnectionType::Standard;

use super::*;
use crate::bus::{Nonce, Presented};

struct NoFiles;

impl Source for NoFiles {
    fn read(&self, path: &str) -> Result<String, String> {
        Err(format!("{path}: no files here"))
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }
}

fn options(text: &str) -> Options {
    let files: BTreeMap<&str, &str> = BTreeMap::from([("test.conf", text)]);
    struct One<'a>(BTreeMap<&'a str, &'a str>);
    impl Source for One<'_> {
        fn read(&self, path: &str) -> Result<String, String> {
            self.0.get(path).map(|text| (*text).to_owned()).ok_or_else(|| NoFiles.read(path).unwrap_err())
        }
        fn env(&self, _: &str) -> Option<String> {
            None
        }
    }
    config::load(&One(files), Some("test.conf"), &config::flags::Overrides::default()).unwrap().options
}

fn authenticator(text: &str) -> Authenticator {
    Authenticator::new(Arc::new(Bus::new(options(text))))
}

fn attempt(credentials: Presented) -> Attempt {
    Attempt {
        id: 1,
        connection_type: Standard,
        peer: ([127, 0, 0, 1], 1).into(),
        tls: None,
        nonce: Nonce::random(),
        credentials: Arc::new(credentials),
        library: Library::default(),
    }
}

fn password(user: &str, password: &str) -> Attempt {
    attempt(Presented {
        user: Some(user.into()),
        password: Some(Secret::new(password)),
        ..Presented::default()
    })
}

#[tokio::test]
async fn without_credentials_configured_everybody_is_in_the_global_account() {
    let auth = authenticator("port: 4222");
    assert!(!auth.is_required(Standard));
    let grant = auth.authenticate(&password("any", "thing")).await.unwrap();
    assert_eq!(grant.account.name(), "$G");
}

#[tokio::test]
async fn a_user_needs_its_password_plain_or_hashed() {
    let hash = bcrypt::hash("s3cret", 4).unwrap();
    let auth = authenticator(&format!(
        "authorization {{ users = [ {{user: a, password: pw}}, {{user: b, password: \"{hash}\"}} ] }}"
    ));
    assert!(auth.is_required(Standard));
    assert!(auth.authenticate(&password("a", "pw")).await.is_ok());
    assert!(auth.authenticate(&password("b", "s3cret")).await.is_ok());
    for (user, wrong) in [("a", "pW"), ("a", ""), ("b", "s3creT"), ("b", &hash), ("c", "pw")] {
        let refusal = Refusal::Credentials(if user == "c" { "unknown user" } else { "wrong password" });
        assert_eq!(auth.authenticate(&password(user, wrong)).await.unwrap_err(), refusal);
    }
    assert!(auth.authenticate(&attempt(Presented::default())).await.is_err());
}

#[tokio::test]
async fn a_system_account_alone_makes_no_open_door() {
    let auth = authenticator(
        "authorization { users = [ {user: a, password: pw} ] }, accounts { SYS { users = [ {user: s, password: pw} ] } }, system_account: SYS",
    );
    assert!(auth.authenticate(&attempt(Presented::default())).await.is_err());
    assert_eq!(auth.authenticate(&password("s", "pw")).await.unwrap().account.name(), "SYS");
}

#[tokio::test]
async fn strangers_are_the_user_configured_for_them() {
    let auth = authenticator("accounts { A { users = [ {user: a, password: pw} ] } }, no_auth_user: a");
    assert!(auth.has_no_auth_user(Standard));
    assert_eq!(auth.authenticate(&attempt(Presented::default())).await.unwrap().account.name(), "A");
    assert!(auth.authenticate(&password("a", "no")).await.is_err());
}

#[tokio::test]
async fn whoever_may_only_answer_may_publish_nothing_else() {
    let auth = authenticator(
        "authorization { users = [ {user: a, password: pw, permissions: {subscribe: foo, allow_responses: true}} ] }",
    );
    let binding = auth.authenticate(&password("a", "pw")).await.unwrap().into_binding();
    assert!(binding.responses.is_some());
    assert!(!binding.permissions.unwrap().can_publish(b"foo"));
}

/// What becomes of a connection of user `a` (or with a token) when the first configuration is replaced by the
/// second.
async fn renewed(attempt: &Attempt, before: &str, after: &str) -> Renewal {
    let old = authenticator(before);
    let binding = old.authenticate(attempt).await.unwrap().into_binding();
    old.shared.bus.reload(Arc::new(options(after)));
    old.reloaded().renew(&old, attempt, &binding).await
}

#[tokio::test]
async fn a_reload_leaves_alone_whom_it_does_not_concern() {
    let hash = bcrypt::hash("pw", 4).unwrap();
    let users = format!("accounts {{ A {{ users = [ {{user: a, password: \"{hash}\"}} ] }} }}");
    let more = users.replace("users = [", "users = [ {user: b, password: pw}, ");
    assert!(matches!(renewed(&password("a", "pw"), &users, &more).await, Renewal::Unchanged));
    let token = attempt(Presented { token: Some(Secret::new("t")), ..Presented::default() });
    let text = "authorization { token: t }";
    assert!(matches!(renewed(&token, text, text).await, Renewal::Unchanged));
}

#[tokio::test]
async fn a_reload_refuses_what_is_no_longer_good() {
    let users =
        "accounts { A { users = [ {user: a, password: pw} ] }, B { users = [ {user: b, password: pw} ] } }";
    let refused =
        renewed(&password("a", "pw"), users, &users.replace("a, password: pw", "a, password: other")).await;
    assert!(matches!(refused, Renewal::Refused(Refusal::Credentials(_))));
    let typed = users.replace("a, password: pw", "a, password: pw, allowed_connection_types: [MQTT]");
    assert!(matches!(
        renewed(&password("a", "pw"), users, &typed).await,
        Renewal::Refused(Refusal::ConnectionType)
    ));
    let token = attempt(Presented { token: Some(Secret::new("t")), ..Presented::default() });
    let refused = renewed(&token, "authorization { token: t }", "authorization { token: u }").await;
    assert!(matches!(refused, Renewal::Refused(Refusal::Credentials(_))));
    let refused = renewed(&attempt(Presented::default()), "port: 4222", "authorization { token: u }").await;
    assert!(matches!(refused, Renewal::Refused(Refusal::Credentials(_))));
}

#[tokio::test]
async fn users_that_are_gone_or_moved_are_told_apart_from_refused_ones() {
    let users =
        "accounts { A { users = [ {user: a, password: pw} ] }, B { users = [ {user: b, password: pw} ] } }";
    for after in [
        users.replace("user: a", "user: c"),
        users.replace("user: a", "user: c").replace("user: b", "user: a"),
        "accounts { B { users = [ {user: b, password: pw} ] } }".to_owned(),
    ] {
        assert!(matches!(renewed(&password("a", "pw"), users, &after).await, Renewal::Gone), "{after}");
    }
}

#[tokio::test]
async fn changed_rights_keep_open_rights_to_answer() {
    let text = |rights: &str| {
        format!("authorization {{ users = [ {{user: a, password: pw, permissions: {{ {rights} }} }} ] }}")
    };
    let before = text("subscribe: foo, allow_responses: true");
    assert!(matches!(renewed(&password("a", "pw"), &before, &before).await, Renewal::Unchanged));
    let after = renewed(&password("a", "pw"), &before, &text("subscribe: bar, allow_responses: true")).await;
    let Renewal::Changed(binding) = after else { panic!("{after:?}") };
    assert!(!binding.permissions.unwrap().can_subscribe(b"foo", None) && binding.responses.is_some());
    let after = renewed(&password("a", "pw"), &before, &text("subscribe: foo")).await;
    let Renewal::Changed(binding) = after else { panic!("{after:?}") };
    assert!(binding.responses.is_none());
}
