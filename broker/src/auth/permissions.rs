//! Converts permissions from the configuration and from JWTs to the routing crate's types.

use std::sync::Arc;
use std::time::Duration;

use routing::permission::{Pattern, PatternList, Permissions, ResponseLimit, Rules};

/// Allow and deny lists of one direction in the routing core's form.
pub fn lower_rules(side: &config::options::SubjectPermission) -> Rules {
    let rules = |rules: &[config::options::SubjectRule]| -> PatternList {
        let pattern = |rule: &config::options::SubjectRule| Pattern {
            subject: rule.subject.as_bytes().into(),
            queue: rule.queue.as_deref().map(|queue| queue.as_bytes().into()),
        };
        rules.iter().map(pattern).collect()
    };
    Rules { allow: side.allow.as_deref().map(rules), deny: rules(&side.deny) }
}

pub(super) fn from_config(permissions: &config::options::Permissions) -> Arc<Permissions> {
    let responses = permissions.responses.map(|responses| ResponseLimit {
        messages_max: responses.max,
        expires: responses.expires.unwrap_or_default(),
    });
    combine(lower_rules(&permissions.publish), lower_rules(&permissions.subscribe), responses)
}

/// `None` if the claims specify no permissions.
pub(super) fn from_claims(permissions: &jwt::Permissions) -> Option<Arc<Permissions>> {
    let rules = |side: &jwt::Permission| Rules {
        allow: (!side.allow.is_empty()).then(|| PatternList::parse(&side.allow)),
        deny: PatternList::parse(&side.deny),
    };
    // Zero selects the default, and a negative value is unlimited.
    let defaults = config::options::ResponsePermission::default();
    let responses = permissions.responses.map(|responses| ResponseLimit {
        messages_max: if responses.max == 0 { defaults.max } else { u32::try_from(responses.max).ok() },
        expires: match responses.ttl {
            0 => defaults.expires.unwrap_or_default(),
            nanos => u64::try_from(nanos).map(Duration::from_nanos).unwrap_or_default(),
        },
    });
    (!permissions.is_empty())
        .then(|| combine(rules(&permissions.publish), rules(&permissions.subscribe), responses))
}

fn combine(mut publish: Rules, subscribe: Rules, responses: Option<ResponseLimit>) -> Arc<Permissions> {
    if responses.is_some() && publish.allow.is_none() {
        // `allow_responses` without an allow list denies all other publishing.
        publish.allow = Some(PatternList::default());
    }
    Arc::new(Permissions { publish, subscribe, responses })
}

/// Adds a subject to the publish deny list.
pub(super) fn deny_publish(permissions: &mut Option<Arc<Permissions>>, subject: &str) {
    let deny = &mut Arc::make_mut(permissions.get_or_insert_default()).publish.deny;
    *deny = deny.with([Pattern::parse(subject)]);
}
