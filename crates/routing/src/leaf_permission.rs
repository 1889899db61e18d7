//! The subjects that may cross a leafnode connection.

use protocol::peer::HOLD_PREFIX;

use crate::domain::DomainAliases;
use crate::interest::LOOP_PREFIX;
use crate::permission::{PatternList, Rules};

/// Start of a reply subject that names the requester's cluster and server.
pub const ROUTED_REPLY_PREFIX: &[u8] = b"_GR_.";
/// Start of MQTT's internal subjects.
const MQTT_PREFIX: &[u8] = b"$MQTT.";
/// The prefixes under which MQTT stores a message of the subject that follows.
const MQTT_COPIES: [&[u8]; 2] = [b"$MQTT.msgs.", b"$MQTT.rmsgs."];
/// Responses to imported services, and acknowledgements.
const ANSWER_PREFIXES: [&[u8]; 2] = [b"_R_.", b"$JS.ACK."];

/// The rules of one connection, as this server sees it. The default allows everything.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeafPermissions {
    /// Messages that this server may send to the peer.
    pub send: Rules,
    /// Messages that this server accepts from the peer.
    pub receive: Rules,
    /// Interest that this server announces to the peer.
    pub announce: Rules,
    /// The publish deny list of the peer's user. Unlike the rules of the link, it extends to `aliases`.
    pub user_deny: PatternList,
    /// The domains that stand for the plain JetStream subjects.
    pub aliases: DomainAliases,
    /// Whether the peer is told of the holds on the subjects that it may send. A hub ignores holds, and could close the
    /// connection for one that its rules do not name.
    pub announces_holds: bool,
    /// Whether the peer has logged in here, so that the rules are those of its user. Otherwise they repeat a hub's
    /// rules, and the hub decides about the subjects for which [`is_unfiltered`] holds.
    pub is_accepted: bool,
}

impl LeafPermissions {
    /// Whether a message may be sent for plain subscribers, or for one queue group.
    #[must_use]
    pub fn may_send(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        (self.send.allows(subject, queue) || self.passes_as_mqtt(&self.send, subject))
            && !self.send.denies(subject, queue)
    }

    /// The stored copy of an MQTT message needs no entry in an allow list if the message itself may cross.
    fn passes_as_mqtt(&self, rules: &Rules, subject: &[u8]) -> bool {
        if !self.is_accepted {
            return subject.starts_with(MQTT_PREFIX);
        }
        copied_subject(subject).is_some_and(|own| rules.allows(own, None) && !rules.denies(own, None))
    }

    /// Whether the peer may publish to a subject. A hub's answers always pass.
    #[must_use]
    pub fn may_receive(&self, subject: &[u8]) -> bool {
        (!self.is_accepted && is_answer(subject)) || self.may_publish(subject)
    }

    /// The same without the exception.
    #[must_use]
    pub fn may_publish(&self, subject: &[u8]) -> bool {
        (self.receive.allows(subject, None) || self.passes_as_mqtt(&self.receive, subject))
            && !self.receive.denies(subject, None)
            && (self.user_deny.is_empty() || !self.aliases.is_denied_alias(&self.user_deny, subject))
    }

    /// Whether the peer's interest is accepted. Wildcards always are, because each message is checked.
    #[must_use]
    pub fn accepts_interest(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        is_internal(subject)
            || subject::has_wildcard(subject)
            || self.may_send(subject, queue)
            || held_subject(subject).is_some_and(|held| self.may_send(held, None))
    }

    /// Whether the peer is told of interest. It is enough that some matching subject is allowed.
    #[must_use]
    pub fn may_announce(&self, subject: &[u8], queue: Option<&[u8]>) -> bool {
        let subject = held_subject(subject).filter(|_| self.announces_holds).unwrap_or(subject);
        let overlaps = |allow: &PatternList| allow.any_overlapping(subject, |entry| entry.queue.is_none());
        let is_allowed = self.announce.allows(subject, queue)
            || if self.is_accepted {
                copied_subject(subject).is_some()
            } else {
                subject.starts_with(MQTT_PREFIX)
            }
            || (subject::has_wildcard(subject) && self.announce.allow.as_ref().is_some_and(overlaps));
        is_internal(subject) || (is_allowed && !self.announce.denies(subject, queue))
    }

    /// Whether only messages whose subject starts with `$` can be refused. That holds for the deny lists between
    /// JetStream domains, which most connections have.
    #[must_use]
    pub fn restricts_only_reserved(&self) -> bool {
        [&self.send, &self.receive].iter().all(|rules| {
            rules.allow.is_none() && rules.deny.iter().all(|entry| entry.subject.starts_with(b"$"))
        })
    }
}

/// Whether a spoke may use a subject although it obeys the rules that it was told. That is no violation.
#[must_use]
pub fn is_unfiltered(subject: &[u8]) -> bool {
    subject.starts_with(MQTT_PREFIX) || is_answer(subject)
}

fn is_answer(subject: &[u8]) -> bool {
    ANSWER_PREFIXES.iter().any(|prefix| subject.starts_with(prefix))
}

fn copied_subject(subject: &[u8]) -> Option<&[u8]> {
    MQTT_COPIES.iter().find_map(|prefix| subject.strip_prefix(*prefix))
}

fn held_subject(interest: &[u8]) -> Option<&[u8]> {
    interest.strip_prefix(HOLD_PREFIX.as_bytes())
}

/// Interest that the protocol itself needs.
fn is_internal(subject: &[u8]) -> bool {
    [LOOP_PREFIX, ROUTED_REPLY_PREFIX, b"$GR."].iter().any(|prefix| subject.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(allow: Option<&[&str]>, deny: &[&str]) -> LeafPermissions {
        let rules = Rules { allow: allow.map(PatternList::parse), deny: PatternList::parse(deny) };
        LeafPermissions {
            send: rules.clone(),
            receive: rules.clone(),
            announce: rules,
            ..LeafPermissions::default()
        }
    }

    #[test]
    fn wide_interest_crosses_and_its_messages_are_filtered() {
        let permissions = all(Some(&["a.*"]), &["a.secret"]);
        assert!(permissions.may_announce(b">", None) && permissions.accepts_interest(b">", None));
        assert!(!permissions.may_announce(b"b.>", None));
        assert!(permissions.may_send(b"a.b", None) && permissions.may_receive(b"a.b"));
        for denied in [&b"a.secret"[..], b"b"] {
            assert!(!permissions.may_send(denied, None) && !permissions.may_receive(denied));
            assert!(!permissions.may_announce(denied, None) && !permissions.accepts_interest(denied, None));
        }
        assert!(!permissions.restricts_only_reserved());
        assert!(all(None, &["$JS.API.>"]).restricts_only_reserved());
        assert!(!all(None, &["*.API"]).restricts_only_reserved());
    }

    #[test]
    fn the_subjects_of_the_protocol_pass_an_empty_allow_list() {
        let permissions = all(Some(&[]), &["$MQTT.rmsgs.>"]);
        assert!(permissions.may_announce(b"$LDS.x", None) && permissions.accepts_interest(b"$LDS.x", None));
        assert!(permissions.may_announce(b"_GR_.>", None));
        assert!(permissions.may_receive(b"_R_.a.b") && !permissions.may_publish(b"_R_.a.b"));
        assert!(permissions.may_send(b"$MQTT.msgs.a", None) && !permissions.may_send(b"$MQTT.rmsgs.a", None));
    }

    #[test]
    fn a_user_has_no_more_rights_as_a_leafnode() {
        let permissions = LeafPermissions { is_accepted: true, ..all(Some(&["a.*"]), &["a.secret"]) };
        for (subject, crosses) in [
            ("$MQTT.msgs.a.b", true),
            ("$MQTT.rmsgs.a.b", true),
            ("$MQTT.msgs.a.secret", false),
            ("$MQTT.msgs.b", false),
            ("$MQTT.sess.a.b", false),
            ("$JS.ACK.S.c.1.1.1.1.0", false),
            ("_R_.a.b", false),
        ] {
            let bytes = subject.as_bytes();
            assert_eq!(
                [permissions.may_send(bytes, None), permissions.may_receive(bytes)],
                [crosses; 2],
                "{subject}"
            );
            assert!(is_unfiltered(bytes));
        }
    }

    #[test]
    fn a_hold_crosses_from_the_hub_if_its_subject_does() {
        let spoke = all(Some(&["a.*"]), &["a.secret"]);
        let hub = LeafPermissions { announces_holds: true, ..spoke.clone() };
        for (subject, crosses) in [("a.b", true), ("a.secret", false), ("b", false)] {
            let hold = format!("{HOLD_PREFIX}{subject}").into_bytes();
            assert_eq!(
                (hub.may_announce(&hold, None), spoke.accepts_interest(&hold, None)),
                (crosses, crosses)
            );
            assert!(
                !spoke.may_announce(&hold, None) && !spoke.may_send(&hold, None) && !hub.may_receive(&hold)
            );
        }
    }

    #[test]
    fn a_queue_rule_admits_only_that_group() {
        let permissions = all(Some(&["work v1"]), &[]);
        assert!(permissions.may_send(b"work", Some(b"v1")));
        assert!(!permissions.may_send(b"work", Some(b"v2")) && !permissions.may_send(b"work", None));
    }
}
