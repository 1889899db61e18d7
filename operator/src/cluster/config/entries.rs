//! Configuration entries that inline accounts and NatsAccounts share.

use config::lang::Value;
use crd::common::Duration;
use crd::limits::{Limits, RateLimit};
use crd::nats_cluster::auth::{ConnectionType, Permissions, SubjectRules};
use crd::nats_cluster::sizes::bytes;
use crd::nats_cluster::validate::SpecError;
use crd::stamp::Stamp;

use crate::credentials::manager_user;
use crate::error::Error;
use crate::nats::system::INBOX_PREFIX;

/// The subjects that the operator's user in an account may publish to.
const MANAGER_REQUESTS: [&str; 16] = [
    "$JS.API.INFO",
    "$JS.API.STREAM.CREATE.*",
    "$JS.API.STREAM.UPDATE.*",
    "$JS.API.STREAM.INFO.*",
    "$JS.API.STREAM.DELETE.*",
    "$JS.API.STREAM.NAMES",
    "$JS.API.STREAM.LIST",
    "$JS.API.STREAM.LEADER.STEPDOWN.*",
    "$JS.API.CONSUMER.CREATE.>",
    "$JS.API.CONSUMER.DURABLE.CREATE.>",
    "$JS.API.CONSUMER.INFO.>",
    "$JS.API.CONSUMER.DELETE.>",
    "$JS.API.CONSUMER.LIST.*",
    "$JS.API.CONSUMER.NAMES.*",
    "$JS.API.CONSUMER.PAUSE.>",
    "$SRV.STATS.>",
];

/// A user with a bcrypt password hash.
#[must_use]
pub fn password_user(name: &str, hash: &str) -> Value {
    Value::from([("user", name), ("password", hash)])
}

/// A user with a public NKey.
#[must_use]
pub fn nkey_user(key: &str) -> Value {
    Value::from([("nkey", key)])
}

/// The operator's user in an account. It may manage streams and consumers and ask services for statistics, but
/// neither read nor write messages.
#[must_use]
pub fn manager(account: &str, hash: &str) -> Value {
    let mut permissions = Value::map();
    permissions.insert("publish", Value::from([("allow", MANAGER_REQUESTS.to_vec())]));
    let subscribe = vec!["$JS.EVENT.ADVISORY.>".to_owned(), format!("{INBOX_PREFIX}.>")];
    permissions.insert("subscribe", Value::from([("allow", subscribe)]));
    let mut entry = password_user(&manager_user(account), hash);
    entry.insert("permissions", permissions);
    entry
}

/// A `stamp` block.
#[must_use]
pub fn stamp(stamp: &Stamp) -> Value {
    let mut block = Value::map();
    for (name, list) in [
        ("subjects", &stamp.subjects),
        ("trusted_leafnodes", &stamp.trusted_leafnodes),
        ("trusted_routes", &stamp.trusted_routes),
        ("trusted_gateways", &stamp.trusted_gateways),
    ] {
        if !list.is_empty() {
            block.insert(name, list.clone());
        }
    }
    block
}

/// A `permissions` block.
///
/// # Errors
/// If a duration is invalid.
pub fn permissions(granted: &Permissions) -> Result<Value, Error> {
    let mut block = Value::map();
    if let Some(rules) = &granted.publish {
        block.insert("publish", subject_rules(rules));
    }
    if let Some(rules) = &granted.subscribe {
        block.insert("subscribe", subject_rules(rules));
    }
    if let Some(responses) = &granted.allow_responses {
        let mut limits = Value::map();
        limits.insert("max", responses.max.unwrap_or(1));
        if let Some(ttl) = &responses.ttl {
            limits.insert("expires", duration("permissions.allowResponses.ttl", ttl)?);
        }
        block.insert("allow_responses", limits);
    }
    Ok(block)
}

fn subject_rules(rules: &SubjectRules) -> Value {
    let mut block = Value::map();
    if let Some(subjects) = &rules.allow {
        block.insert("allow", subjects.iter().collect::<Value>());
    }
    if !rules.deny.is_empty() {
        block.insert("deny", rules.deny.iter().collect::<Value>());
    }
    block
}

/// Limits a user to these listeners. An empty list leaves it unrestricted.
pub fn limit_connection_types(user: &mut Value, types: &[ConnectionType]) {
    let names = types.iter().map(|type_| match type_ {
        ConnectionType::Standard => "STANDARD",
        ConnectionType::WebSocket => "WEBSOCKET",
        ConnectionType::Leafnode => "LEAFNODE",
        ConnectionType::LeafnodeWebSocket => "LEAFNODE_WS",
        ConnectionType::Mqtt => "MQTT",
        ConnectionType::MqttWebSocket => "MQTT_WS",
    });
    if !types.is_empty() {
        user.insert("allowed_connection_types", names.collect::<Value>());
    }
}

/// The `limits` block of an account.
///
/// # Errors
/// If a size is invalid.
pub fn account_limits(settings: &Limits) -> Result<Value, Error> {
    let mut limits = Value::map();
    let payload = settings.max_payload.as_ref().map(|size| bytes("limits.maxPayload", size)).transpose()?;
    for (name, number) in [
        ("max_connections", settings.max_connections),
        ("max_leafnodes", settings.max_leafnodes),
        ("max_subscriptions", settings.max_subscriptions),
        ("max_payload", payload),
    ] {
        if let Some(number) = number {
            limits.insert(name, number);
        }
    }
    if let Some(rate) = &settings.rate_limit {
        limits.insert("rate_limit", rate_limit("limits.rateLimit.bytes", rate)?);
    }
    Ok(limits)
}

/// A `rate_limit` block.
///
/// # Errors
/// If the size is invalid.
pub fn rate_limit(field: &'static str, rate: &RateLimit) -> Result<Value, Error> {
    let mut block = Value::map();
    if let Some(messages) = rate.messages {
        block.insert("messages", messages);
    }
    if let Some(size) = &rate.bytes {
        block.insert("bytes", bytes(field, size)?);
    }
    Ok(block)
}

/// A duration in the units that the servers know: no days, no weeks.
///
/// # Errors
/// If the duration is invalid.
pub fn duration(field: &'static str, text: &Duration) -> Result<String, Error> {
    let nanos = text.parse().map_err(|source| SpecError::Duration { field, source })?.as_nanos();
    for (unit, size) in [("h", 3_600_000_000_000), ("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000)] {
        if nanos % size == 0 {
            return Ok(format!("{}{unit}", nanos / size));
        }
    }
    Ok(format!("{nanos}ns"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_units_that_servers_know() {
        for (text, expected) in
            [("1d", "24h"), ("30s", "30s"), ("90m", "5400s"), ("1.5s", "1500ms"), ("7ns", "7ns")]
        {
            assert_eq!(duration("f", &Duration(text.to_owned())).unwrap(), expected);
        }
    }
}
