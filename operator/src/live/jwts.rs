//! Reads the Secret of `auth.mode: Jwt`: the operator JWT, account JWTs and the operator's own credentials.

use std::collections::BTreeMap;

use crd::NatsCluster;
use crd::nats_cluster::auth::Jwt;
use jwt::{AccountClaims, OperatorClaims, UserClaims, creds};
use k8s_openapi::api::core::v1::Secret;

use crate::error::Error;
use crate::nats::login::Login;
use crate::objects::secrets::text;

const OPERATOR_KEY: &str = "operator.jwt";

/// The JWTs that go into the server configuration.
pub struct Trust {
    /// The operator JWT.
    pub operator: String,
    /// The public key of the system account.
    pub system_account: String,
    /// Account JWTs by public key.
    pub accounts: BTreeMap<String, String>,
}

/// The operator's user in an account.
pub struct User {
    /// Its JWT and seed.
    pub login: Login,
    /// The public key of the account, which is its name on the servers.
    pub account: String,
}

/// The JWTs of a cluster; `None` in other modes.
///
/// # Errors
/// If the Secret is missing or incomplete, or its tokens do not belong together.
pub fn trust(cluster: &NatsCluster, secret: Option<&Secret>) -> Result<Option<Trust>, Error> {
    let Some(settings) = &cluster.spec.auth.jwt else { return Ok(None) };
    let token = |key: &str| value(settings, secret, key).map(|text| creds::jwt(&text).to_owned());
    let operator = token(OPERATOR_KEY)?;
    let claims = OperatorClaims::decode(&operator).map_err(|error| invalid(settings, OPERATOR_KEY, error))?;
    let account = |key: &str| {
        let token = token(key)?;
        let account = AccountClaims::decode(&token).map_err(|error| invalid(settings, key, error))?;
        if account.issuer != claims.subject && !claims.nats.signing_keys.contains(&account.issuer) {
            return Err(invalid(settings, key, "it is not signed by the operator in operator.jwt"));
        }
        Ok((account.subject, token))
    };
    let keys = secret.iter().flat_map(|secret| secret.data.iter().flat_map(BTreeMap::keys));
    let keys = keys.filter(|key| key.strip_suffix(".jwt").is_some() && *key != OPERATOR_KEY);
    let accounts = keys.map(|key| account(key)).collect::<Result<_, _>>()?;
    let system = &cluster.spec.auth.system_account;
    let (system_account, _) = account(&format!("{system}.jwt"))?;
    if user(settings, secret, system)?.account != system_account {
        return Err(invalid(settings, &format!("{system}.creds"), "it is not a user of the system account"));
    }
    Ok(Some(Trust { operator, system_account, accounts }))
}

/// The credentials in `<account>.creds`.
///
/// # Errors
/// If they are missing or invalid.
pub fn user(settings: &Jwt, secret: Option<&Secret>, account: &str) -> Result<User, Error> {
    let key = format!("{account}.creds");
    let text = value(settings, secret, &key)?;
    let login = Login::from_credentials(&text).map_err(|error| invalid(settings, &key, error))?;
    let claims = UserClaims::decode(creds::jwt(&text)).map_err(|error| invalid(settings, &key, error))?;
    Ok(User { login, account: claims.account().to_owned() })
}

fn value(settings: &Jwt, secret: Option<&Secret>, key: &str) -> Result<String, Error> {
    let missing = |problem| Error::Secret { name: settings.secret_name.clone(), problem };
    let secret = secret.ok_or_else(|| missing("does not exist: create it or correct the name".to_owned()))?;
    text(secret, key).ok_or_else(|| missing(format!("has no key `{key}`: add it")))
}

fn invalid(settings: &Jwt, key: &str, problem: impl std::fmt::Display) -> Error {
    Error::BadSecret { name: settings.secret_name.clone(), problem: format!("key `{key}`: {problem}") }
}
