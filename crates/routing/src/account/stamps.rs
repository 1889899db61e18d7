//! The subjects on which an account's messages get the stamp of their publisher, and the links that may bring stamps.

use subject::Patterns;

/// MQTT stores its copies of a message under these prefixes.
const MQTT_COPIES: [&[u8]; 2] = [b"$MQTT.msgs.", b"$MQTT.rmsgs."];
/// Servers read the messages on these subjects, and some of them only without headers.
const UNSTAMPED: [&[u8]; 5] = [b"$JS.", b"$SYS.", b"$NRG.", b"$MQTT.", b"_R_."];

/// An account's `stamp` block.
#[derive(Debug)]
pub struct Stamps {
    subjects: Patterns,
    /// The trusted leafnodes, by user.
    pub leafnodes: Names,
    /// The trusted routes, by server.
    pub routes: Names,
    /// The trusted gateways, by cluster.
    pub gateways: Names,
}

impl Stamps {
    /// Stamps these subjects, and trusts no link.
    #[must_use]
    pub fn new(subjects: &[String]) -> Self {
        let (leafnodes, routes, gateways) = Default::default();
        Self { subjects: subjects.iter().collect(), leafnodes, routes, gateways }
    }

    /// Whether messages on a literal subject are stamped.
    #[inline]
    #[must_use]
    pub fn covers(&self, literal: &[u8]) -> bool {
        if !matches!(literal.first(), Some(b'$' | b'_')) {
            return self.subjects.matches(literal);
        }
        match MQTT_COPIES.iter().find_map(|prefix| literal.strip_prefix(*prefix)) {
            Some(original) => self.subjects.matches(original),
            None => !UNSTAMPED.iter().any(|own| literal.starts_with(own)) && self.subjects.matches(literal),
        }
    }
}

/// Names of links. One that ends in `*` stands for all names with that start.
#[derive(Debug, Default)]
pub struct Names(pub Vec<String>);

impl Names {
    /// Whether any entry stands for this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.0.iter().any(|own| own.strip_suffix('*').map_or(own == name, |start| name.starts_with(start)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_subjects_of_servers_are_never_stamped() {
        let all = Stamps::new(&[">".into()]);
        for (subject, expected) in [
            ("a", true),
            ("$KV.b.k", true),
            ("_INBOX.a", true),
            ("$JS.ACK.a", false),
            ("$MQTT.sess.a", false),
        ] {
            assert_eq!(all.covers(subject.as_bytes()), expected, "{subject}");
        }
        let some = Stamps::new(&["a.*".into()]);
        assert!(some.covers(b"$MQTT.msgs.a.b") && !some.covers(b"$MQTT.msgs.b.b"));
    }

    #[test]
    fn only_a_last_asterisk_is_a_wildcard() {
        let names = Names(vec!["edge".into(), "n*".into(), "a*b".into()]);
        assert_eq!(
            ["edge", "edge2", "n1", "axb", ""].map(|own| names.contains(own)),
            [true, false, true, false, false]
        );
    }
}
