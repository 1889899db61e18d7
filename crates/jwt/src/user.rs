//! User claims and permissions.

use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize};

use crate::json::is_default;
use crate::{Body, Claims, Issues, KeyKind, NatsLimits};

/// Subjects allowed and denied in one direction. An empty `allow` list allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permission {
    /// Subjects. For subscriptions, a space and a queue group may follow.
    #[serde(skip_serializing_if = "is_default")]
    pub allow: Vec<String>,
    /// Exceptions, in the same form.
    #[serde(skip_serializing_if = "is_default")]
    pub deny: Vec<String>,
}

/// Permission to answer received requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResponsePermission {
    /// Responses per request.
    pub max: i64,
    /// Nanoseconds for which the permission lasts.
    pub ttl: i64,
}

/// Publish and subscribe permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Permissions {
    /// Publishing.
    #[serde(rename = "pub")]
    pub publish: Permission,
    /// Subscribing.
    #[serde(rename = "sub")]
    pub subscribe: Permission,
    /// Responding.
    #[serde(rename = "resp", skip_serializing_if = "is_default")]
    pub responses: Option<ResponsePermission>,
}

impl Permissions {
    /// Whether nothing is specified.
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    pub(crate) fn check(&self, issues: &mut Issues) {
        for rule in self.publish.allow.iter().chain(&self.publish.deny) {
            issues.check_subject("publish permission", rule);
        }
        for rule in self.subscribe.allow.iter().chain(&self.subscribe.deny) {
            for part in rule.splitn(2, ' ') {
                issues.check_subject("subscribe permission", part);
            }
        }
    }
}

/// A daily period in which a user may be connected. It may span midnight.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TimeRange {
    /// `HH:MM:SS`
    pub start: String,
    /// `HH:MM:SS`
    pub end: String,
}

impl TimeRange {
    /// The start and end in seconds after midnight, or `None` if either is malformed.
    pub fn seconds(&self) -> Option<(u32, u32)> {
        parse_time(&self.start).zip(parse_time(&self.end))
    }
}

/// The permissions and limits of a user. A scoped signing key has them as a template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UserAccess {
    /// Subjects.
    #[serde(flatten)]
    pub permissions: Permissions,
    /// Networks from which the user may connect, in CIDR notation. Empty allows all.
    #[serde(deserialize_with = "networks", skip_serializing_if = "is_default")]
    pub src: Vec<String>,
    /// Times of day at which the user may be connected. Empty allows all.
    #[serde(skip_serializing_if = "is_default")]
    pub times: Vec<TimeRange>,
    /// IANA time zone of `times`. Validation does not look it up; the caller must.
    #[serde(skip_serializing_if = "is_default")]
    pub times_location: String,
    /// Subscriptions and payload size.
    #[serde(flatten)]
    pub limits: NatsLimits,
    /// The token alone logs in, without a signature of the nonce.
    #[serde(skip_serializing_if = "is_default")]
    pub bearer_token: bool,
    /// The user must connect through a trusted proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub proxy_required: bool,
    /// `STANDARD`, `WEBSOCKET` and so on. Empty allows all.
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_connection_types: Vec<String>,
}

impl UserAccess {
    /// No restrictions.
    pub fn unlimited() -> Self {
        Self { limits: NatsLimits::UNLIMITED, ..Self::default() }
    }

    /// Whether nothing is specified, as a user signed by a scoped key requires.
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }
}

/// The `nats` object of a user JWT.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// Permissions and limits.
    #[serde(flatten)]
    pub access: UserAccess,
    /// The account, if a signing key signed the token.
    #[serde(skip_serializing_if = "is_default")]
    pub issuer_account: String,
    /// Labels.
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Vec<String>,
}

impl Claims<User> {
    /// The public key of the account that the user claims to belong to.
    pub fn account(&self) -> &str {
        if self.nats.issuer_account.is_empty() { &self.issuer } else { &self.nats.issuer_account }
    }
}

impl Body for User {
    const TYPE: &'static str = "user";
    const ISSUERS: &'static [KeyKind] = &[KeyKind::Account];
    const SUBJECT: Option<KeyKind> = Some(KeyKind::User);

    fn initial() -> Self {
        Self { access: UserAccess::unlimited(), ..Self::default() }
    }

    fn check(claims: &Claims<Self>, issues: &mut Issues) {
        let access = &claims.nats.access;
        access.permissions.check(issues);
        for network in access.src.iter().filter(|network| parse_cidr(network).is_none()) {
            issues.error(format!("src {network:?} is not a network in CIDR notation"));
        }
        for TimeRange { start, end } in access.times.iter().filter(|range| range.seconds().is_none()) {
            issues.error(format!("time range {start:?} to {end:?} must have the form HH:MM:SS"));
        }
        issues.check_optional_key("issuer_account", &claims.nats.issuer_account, KeyKind::Account);
    }
}

/// Parses `address/prefix` into the address and the prefix length.
pub fn parse_cidr(network: &str) -> Option<(IpAddr, u8)> {
    let (address, prefix) = network.split_once('/')?;
    let address: IpAddr = address.parse().ok()?;
    let prefix = u8::try_from(parse_digits(prefix)?).ok()?;
    (prefix <= if address.is_ipv4() { 32 } else { 128 }).then_some((address, prefix))
}

fn parse_time(time: &str) -> Option<u32> {
    let (hours, rest) = time.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':')?;
    if hours.len() > 2 || minutes.len() != 2 || seconds.len() != 2 {
        return None;
    }
    let (hours, minutes, seconds) = (parse_digits(hours)?, parse_digits(minutes)?, parse_digits(seconds)?);
    (hours < 24 && minutes < 60 && seconds < 60).then_some(hours * 3600 + minutes * 60 + seconds)
}

/// Unlike `str::parse`, refuses a sign.
fn parse_digits(digits: &str) -> Option<u32> {
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// Reads a list, or the comma-separated string of version 1.
fn networks<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "src must be a list of networks")]
    enum Networks {
        List(Vec<String>),
        Text(String),
    }
    Ok(match Networks::deserialize(deserializer)? {
        Networks::List(list) => list,
        Networks::Text(text) => {
            text.split(',').map(str::trim).filter(|one| !one.is_empty()).map(str::to_lowercase).collect()
        }
    })
}
