//! Renders and validates the configuration of one account or one user. Pure.

use config::lang::{self, Value};
use crd::NatsUser;
use crd::conditions::Reason;
use crd::nats_account::{Export, Import, NatsAccountSpec, ResponseType};
use crd::nats_cluster::auth::{ConnectionType, Permissions};
use crd::nats_cluster::validate::invalid_subject;
use crd::nats_user::{AuthType, Credentials, NatsUserSpec};
use kube::ResourceExt;
use nkeys::{KeyPair, KeyPairType};

use super::failure::Failure;
use super::origin;
use crate::cluster::config::{check, entries, jetstream};
use crate::credentials::Seeds;
use crate::digest::hex;
use crate::error::Error;

/// The deepest indentation of an account or user in the configuration.
const INDENT_BYTES: usize = 8;
/// The listeners on which a user's permissions apply in full.
const CLIENT_TYPES: [ConnectionType; 4] = [
    ConnectionType::Standard,
    ConnectionType::WebSocket,
    ConnectionType::Mqtt,
    ConnectionType::MqttWebSocket,
];

/// One set of generated credentials.
pub enum Credential {
    /// A user name and password.
    Password {
        /// The user name. It includes the credential id, because a name can have only one password.
        user: String,
        /// The password.
        password: String,
    },
    /// An NKey.
    NKey {
        /// The public key.
        key: String,
        /// The seed.
        seed: String,
    },
}

impl Credential {
    /// Derives the set with this id among `all` of a user's credentials.
    ///
    /// # Errors
    /// If no NKey can be made.
    pub fn derive(seeds: &Seeds, user: &NatsUser, all: &Credentials, id: &str) -> Result<Self, Error> {
        let material = seeds.user_key(origin::uid(seeds, user, all).ok_or(Error::Incomplete("uid"))?, id);
        if user.spec.auth != AuthType::NKey {
            return Ok(Self::Password { user: user_name(user, id), password: hex(&material) });
        }
        let failed = |error: nkeys::error::Error| Error::Password {
            user: user.name_any(),
            problem: error.to_string(),
        };
        let pair = KeyPair::new_from_raw(KeyPairType::User, material).map_err(failed)?;
        Ok(Self::NKey { key: pair.public_key(), seed: pair.seed().map_err(failed)? })
    }
}

/// A user's name in NATS. It has three dot-separated parts, and the operator's own users have at most two.
#[must_use]
pub fn user_name(user: &NatsUser, suffix: &str) -> String {
    format!("{}.{}.{suffix}", user.namespace().unwrap_or_default(), user.name_any())
}

/// An account's own settings, without users, exports and imports.
///
/// # Errors
/// If a value is invalid.
pub fn account(spec: &NatsAccountSpec, has_jetstream: bool) -> Result<Value, Failure> {
    let mut block = Value::map();
    if let Some(limits) = jetstream::account(spec.jetstream.as_ref())?.filter(|_| has_jetstream) {
        block.insert("jetstream", limits);
    }
    if let Some(granted) = &spec.default_permissions {
        block.insert("default_permissions", permissions("defaultPermissions", granted)?);
    }
    if let Some(limits) = &spec.limits {
        block.insert("limits", entries::account_limits(limits)?);
    }
    if let Some(stamp) = &spec.stamp {
        block.insert("stamp", entries::stamp(stamp));
    }
    Ok(block)
}

/// An export for `importers`. The server treats an empty list as public.
///
/// # Errors
/// If a duration is invalid.
pub fn export(export: &Export, importers: Vec<&str>) -> Result<Value, Failure> {
    let mut entry = Value::from([(export.type_.as_str(), &export.subject)]);
    if !importers.is_empty() {
        entry.insert("accounts", importers);
    }
    if let Some(response) = export.response_type {
        let name = match response {
            ResponseType::Singleton => "singleton",
            ResponseType::Stream => "stream",
            ResponseType::Chunked => "chunked",
        };
        entry.insert("response_type", name);
    }
    if let Some(threshold) = &export.response_threshold {
        entry.insert("response_threshold", entries::duration("exports.responseThreshold", threshold)?);
    }
    Ok(entry)
}

/// An import from the account named `exporter`.
#[must_use]
pub fn import(import: &Import, exporter: &str) -> Value {
    let source = Value::from([("account", exporter), ("subject", import.subject.as_str())]);
    let mut entry = Value::from([(import.type_.as_str(), source)]);
    if let Some(to) = &import.to {
        entry.insert("to", to);
    }
    if import.share {
        entry.insert("share", true);
    }
    entry
}

/// Adds a user's permissions and limits to the entry that identifies it. `bars_leafnodes` applies to a spec that
/// lists no connection types.
///
/// # Errors
/// If a value is invalid.
pub fn user(mut entry: Value, spec: &NatsUserSpec, bars_leafnodes: bool) -> Result<Value, Failure> {
    if let Some(granted) = &spec.permissions {
        entry.insert("permissions", permissions("permissions", granted)?);
    }
    let is_client_only = spec.connection_types.is_empty() && bars_leafnodes;
    entries::limit_connection_types(
        &mut entry,
        if is_client_only { &CLIENT_TYPES } else { &spec.connection_types },
    );
    if let Some(rate) = &spec.rate_limit {
        entry.insert("rate_limit", entries::rate_limit("rateLimit.bytes", rate)?);
    }
    Ok(entry)
}

/// Checks a set of accounts with the server's own configuration reader.
///
/// # Errors
/// If a server would refuse them.
pub fn check(accounts: Value) -> Result<(), Failure> {
    check::load(&lang::render(&Value::from([("accounts", accounts)])))?;
    Ok(())
}

/// An upper bound for the bytes that a block takes in the configuration.
#[must_use]
pub fn size(block: &Value) -> usize {
    lang::render(block).lines().map(|line| line.len() + INDENT_BYTES + 1).sum()
}

fn permissions(field: &str, granted: &Permissions) -> Result<Value, Failure> {
    if let Some(subject) = invalid_subject(granted) {
        let message = format!("{field}: `{subject}` is not a valid subject: correct it");
        return Err(Failure::new(Reason::InvalidSpec, message));
    }
    Ok(entries::permissions(granted)?)
}
