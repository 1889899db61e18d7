//! `$SYS.REQ.USER.INFO`: the requester's user, account and permissions.

use std::time::Duration;

use api::event::{ServerApiResponse, UserInfo};
use routing::permission::{Pattern, Permissions, ResponseLimit, Rules};
use serde_json::{Map, Value, json};

use super::answer::encode;
use super::queue::Delivered;
use super::server_info;
use crate::base::clock;
use crate::base::convert::text;
use crate::bus::client_snapshot::Snapshot;
use crate::system::SystemService;

/// The answer, if the client is one of this server's: a request that came from a peer is answered there.
pub(super) fn info(service: &SystemService, message: &Delivered) -> Option<Vec<u8>> {
    let client = service.bus.clients.get(message.publisher?)?;
    let binding = client.binding()?;
    let snapshot = Snapshot::open(&client);
    let seconds_left =
        binding.expires.and_then(|at| u64::try_from(at.saturating_sub(clock::unix_seconds())).ok());
    let user = UserInfo {
        account_name: snapshot.account_name().to_owned(),
        user_name: snapshot.user_name(),
        user: snapshot.user,
        account: snapshot.account,
        expires: Duration::from_secs(seconds_left.unwrap_or(0)),
        permissions: binding.permissions.as_deref().map(permissions),
    };
    encode(&ServerApiResponse::data(server_info(service), user))
}

fn permissions(permissions: &Permissions) -> Value {
    let mut document = Map::new();
    for (name, side) in [("publish", &permissions.publish), ("subscribe", &permissions.subscribe)] {
        document.insert(name.to_owned(), rules(side));
    }
    if let Some(ResponseLimit { messages_max, expires }) = permissions.responses {
        let max = messages_max.map_or(-1, i64::from);
        let ttl = i64::try_from(expires.as_nanos()).unwrap_or(i64::MAX);
        document.insert("responses".to_owned(), json!({"max": max, "ttl": ttl}));
    }
    Value::Object(document)
}

fn rules(rules: &Rules) -> Value {
    let mut document = Map::new();
    let mut add = |name: &str, patterns: &[Pattern]| {
        if !patterns.is_empty() {
            document.insert(name.to_owned(), patterns.iter().map(pattern).collect::<Vec<_>>().into());
        }
    };
    add("allow", rules.allow.as_deref().unwrap_or(&[]));
    add("deny", &rules.deny);
    Value::Object(document)
}

fn pattern(pattern: &Pattern) -> String {
    let subject = text(&pattern.subject);
    match &pattern.queue {
        Some(queue) => format!("{subject} {}", text(queue)),
        None => subject,
    }
}

#[cfg(test)]
mod tests {
    use routing::permission::PatternList;

    use super::*;

    #[test]
    fn rights_are_written_as_they_are_configured() {
        let all = Permissions {
            publish: Rules { allow: Some(PatternList::parse(&["x.>"])), ..Rules::default() },
            subscribe: Rules {
                allow: Some(PatternList::parse(&["foo q"])),
                deny: PatternList::parse(&["foo"]),
            },
            responses: Some(ResponseLimit { messages_max: Some(3), expires: Duration::from_secs(5) }),
        };
        let expected = json!({
            "publish": {"allow": ["x.>"]},
            "subscribe": {"allow": ["foo q"], "deny": ["foo"]},
            "responses": {"max": 3, "ttl": 5_000_000_000_i64},
        });
        assert_eq!(permissions(&all), expected);
        assert_eq!(permissions(&Permissions::default()), json!({"publish": {}, "subscribe": {}}));
    }
}
