//! Stands in for `nsc`: a NATS operator with the accounts SYS and APP.

use jwt::{AccountClaims, JetStreamLimits, KeyPair, OperatorClaims, UserClaims, creds};
use k8s_openapi::jiff::Timestamp;

use crate::support::world::World;

/// The keys of an `auth.jwt` Secret.
pub(super) fn generate() -> Vec<(String, String)> {
    let now = Timestamp::now().as_second();
    let operator = KeyPair::new_operator();
    let token = OperatorClaims::new(operator.public_key()).encode(&operator, now).unwrap();
    let mut entries = vec![("operator.jwt".to_owned(), creds::decorate("operator", &token))];
    for name in ["SYS", "APP"] {
        let (account, user) = (KeyPair::new_account(), KeyPair::new_user());
        let mut claims = AccountClaims::new(account.public_key());
        claims.nats.limits = jwt::AccountLimits::unlimited();
        claims.nats.limits.jetstream =
            if name == "APP" { JetStreamLimits::UNLIMITED } else { JetStreamLimits::default() };
        entries.push((format!("{name}.jwt"), claims.encode(&operator, now).unwrap()));
        let mut claims = UserClaims::new(user.public_key());
        claims.nats.access = jwt::UserAccess::unlimited();
        let token = claims.encode(&account, now).unwrap();
        entries.push((format!("{name}.creds"), creds::format(&token, &user.seed().unwrap())));
    }
    entries
}

pub(super) async fn write(world: &World, name: &str, entries: &[(String, String)]) {
    let entries: Vec<_> = entries.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    world.secret(name, &entries).await;
}

/// Creates a valid `auth.jwt` Secret.
pub(crate) async fn create(world: &World, name: &str) {
    write(world, name, &generate()).await;
}
