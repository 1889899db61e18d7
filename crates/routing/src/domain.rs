//! Publish permissions for subjects that name a JetStream domain.
//!
//! `$JS.<domain>.API.<path>` is an alias of `$JS.API.<path>`, and `$JS.<domain>.API.$KV.<key>` one of `$KV.<key>`,
//! likewise for `$OBJ.`. A deny rule for either form denies the alias, and an allow rule for either form allows it.

use crate::patterns::Pattern;
use crate::permission::{PatternList, Permissions};

const API: &[u8] = b"$JS.API.";
const BUCKETS: [&[u8]; 2] = [b"$KV.", b"$OBJ."];
/// Second tokens of subjects that have a stream's name, which may be `API`, as their third.
const NO_DOMAINS: [&[u8]; 2] = [b"ACK", b"FC"];

/// The domains whose prefix leads to the same JetStream as the plain subjects do, for one account on one server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DomainAliases {
    /// The server's own domain.
    pub own: Option<String>,
    /// Other domains that the plain subjects may reach. Only deny rules extend to them.
    pub possible: Possible,
}

/// Domains that a server cannot rule out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Possible {
    /// No other domain.
    #[default]
    None,
    /// The account's `default_js_domain`.
    Named(String),
    /// The server does not know the domain of its cluster.
    Any,
}

impl DomainAliases {
    /// Whether a user may publish to a literal subject.
    #[must_use]
    pub fn can_publish(&self, permissions: &Permissions, subject: &[u8]) -> bool {
        let Some(alias) = self.resolve(subject) else { return permissions.can_publish(subject) };
        let rules = &permissions.publish;
        let allows = |allow: &PatternList| match alias {
            Alias { is_own: false, .. } => allow.matches(subject),
            _ if allow.matches(&alias.plain) => true,
            // An entry such as `$JS.>` was written for the API, and gives no right to write to every bucket.
            Alias { is_bucket: true, .. } => allow.any_covering(subject, |entry| !covers_plain_api(entry)),
            Alias { is_bucket: false, .. } => allow.matches(subject),
        };
        rules.allow.as_ref().is_none_or(allows)
            && !rules.deny.matches(subject)
            && !rules.deny.matches(&alias.plain)
    }

    /// Whether the subject is an alias of one that `deny` matches.
    pub(crate) fn is_denied_alias(&self, deny: &PatternList, subject: &[u8]) -> bool {
        self.resolve(subject).is_some_and(|alias| deny.matches(&alias.plain))
    }

    /// `None` unless the subject is an alias. Then, whether allow rules extend to it as deny rules do.
    #[must_use]
    pub fn is_own(&self, subject: &[u8]) -> Option<bool> {
        self.resolve(subject).map(|alias| alias.is_own)
    }

    fn resolve(&self, subject: &[u8]) -> Option<Alias> {
        let rest = subject.strip_prefix(b"$JS.")?;
        let (domain, rest) = rest.split_at(rest.iter().position(|byte| *byte == b'.')?);
        let path = rest.strip_prefix(b".API.")?;
        let is_own = self.own.as_ref().is_some_and(|own| own.as_bytes() == domain);
        let is_possible = match &self.possible {
            Possible::None => false,
            Possible::Named(name) => name.as_bytes() == domain,
            Possible::Any => !NO_DOMAINS.contains(&domain),
        };
        let is_bucket = BUCKETS.iter().any(|start| path.starts_with(start));
        (is_own || is_possible).then(|| {
            let plain = if is_bucket { path.to_vec() } else { [API, path].concat() };
            Alias { plain, is_own, is_bucket }
        })
    }
}

/// A subject with a domain's prefix.
struct Alias {
    /// The subject that it stands for.
    plain: Vec<u8>,
    is_own: bool,
    is_bucket: bool,
}

fn covers_plain_api(entry: &Pattern) -> bool {
    subject::is_subset(b"$JS.API.>", &entry.subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::permission::Rules;

    const DELETE: &str = "$JS.hub.API.STREAM.DELETE.S";
    const PUT: &str = "$JS.hub.API.$KV.b.key";

    fn can_publish(aliases: &DomainAliases, allow: &[&str], deny: &[&str], subject: &str) -> bool {
        let publish = Rules { allow: Some(PatternList::parse(allow)), deny: PatternList::parse(deny) };
        aliases.can_publish(&Permissions { publish, ..Permissions::default() }, subject.as_bytes())
    }

    #[test]
    fn rules_for_either_form_apply_in_the_own_domain() {
        let hub = DomainAliases { own: Some("hub".into()), possible: Possible::None };
        let table: &[(&[&str], &[&str], &str, bool)] = &[
            (&[">"], &["$JS.API.>"], DELETE, false),
            (&[">"], &["$JS.API.STREAM.DELETE.*"], DELETE, false),
            (&[">"], &["$JS.hub.API.>"], DELETE, false),
            (&[">"], &["$JS.API.>"], "$JS.other.API.STREAM.DELETE.S", true),
            (&[">"], &["$JS.API.>"], PUT, true),
            (&[">"], &["$KV.b.>"], PUT, false),
            (&[">"], &["$OBJ.>"], "$JS.hub.API.$OBJ.b.M.x", false),
            (&["$JS.API.>"], &[], DELETE, true),
            (&["$JS.API.>"], &[], "$JS.other.API.STREAM.DELETE.S", false),
            (&["$JS.API.>"], &[], PUT, false),
            (&["$KV.b.>"], &[], PUT, true),
            (&["$JS.hub.API.>"], &[], DELETE, true),
            (&["$JS.hub.API.>"], &[], PUT, true),
            (&["$JS.*.API.$KV.b.*"], &[], PUT, true),
            (&["$JS.hub.API.>"], &[], "$JS.API.STREAM.DELETE.S", false),
            (&["$JS.hub.API.>"], &["$JS.API.STREAM.DELETE.*"], DELETE, false),
            (&["$JS.>", "$KV.mine.>"], &[], PUT, false),
        ];
        for (allow, deny, subject, expected) in table {
            assert_eq!(can_publish(&hub, allow, deny, subject), *expected, "{allow:?} {deny:?} {subject}");
        }
    }

    #[test]
    fn only_deny_rules_extend_to_possible_domains() {
        for possible in [Possible::Named("hub".into()), Possible::Any] {
            let aliases = DomainAliases { own: None, possible };
            assert!(!can_publish(&aliases, &[">"], &["$JS.API.>"], DELETE));
            assert!(!can_publish(&aliases, &["$JS.API.>"], &[], DELETE));
            assert!(can_publish(&aliases, &["$JS.hub.API.>"], &[], DELETE));
            assert!(can_publish(&aliases, &[">"], &["$JS.API.>"], "$JS.ACK.API.c.1.1.1.1.0"));
        }
    }
}
