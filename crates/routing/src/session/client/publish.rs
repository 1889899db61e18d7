//! Publish permissions of one client, with cached verdicts.

use std::time::Instant;

use hashbrown::HashMap;

use crate::account::Account;
use crate::deliver::REPLICATION_PREFIX;
use crate::domain::DomainAliases;
use crate::permission::{Permissions, Responses};

/// Verdicts kept per connection.
const VERDICTS_MAX: usize = 1024;

/// Why a publish is dropped; the connection stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// `Permissions Violation for Publish to "s"`.
    Subject,
    /// `Permissions Violation for Publish with Reply of "r"`.
    Reply,
}

/// Checks the subjects that one connection publishes to.
#[derive(Debug, Default)]
pub struct PublishGuard {
    verdicts: HashMap<Box<[u8]>, bool>,
    /// Boxed and optional, because most connections have none.
    aliases: Option<Box<DomainAliases>>,
}

impl PublishGuard {
    /// Starts over for another account or other permissions.
    pub fn rebind(&mut self, aliases: DomainAliases) {
        self.aliases = (aliases != DomainAliases::default()).then(|| Box::new(aliases));
        self.verdicts.clear();
    }

    /// Rejects reserved subjects and replies, and subjects that the permissions deny.
    #[inline]
    pub fn check<S>(
        &mut self,
        account: &Account<S>,
        rights: Option<(&Permissions, Option<&Responses>)>,
        (subject, reply): (&[u8], Option<&[u8]>),
        now: impl FnOnce() -> Instant,
    ) -> Result<(), Denied> {
        if is_reserved_subject(subject, account.is_system()) {
            return Err(Denied::Subject);
        }
        if let Some((permissions, responses)) = rights
            && !self.may_publish(permissions, subject)
            && !responses.is_some_and(|responses| responses.take(now(), subject))
        {
            return Err(Denied::Subject);
        }
        if reply.is_some_and(is_reserved_reply) {
            return Err(Denied::Reply);
        }
        Ok(())
    }

    fn may_publish(&mut self, permissions: &Permissions, subject: &[u8]) -> bool {
        if let Some(verdict) = self.verdicts.get(subject) {
            return *verdict;
        }
        if self.verdicts.len() >= VERDICTS_MAX {
            self.verdicts.clear();
        }
        let verdict = match &self.aliases {
            Some(aliases) => aliases.can_publish(permissions, subject),
            None => permissions.can_publish(subject),
        };
        self.verdicts.insert(subject.into(), verdict);
        verdict
    }
}

/// Gateway replies are the servers' own; Raft traffic belongs into the system account, and Myelin's to its servers alone.
#[inline]
pub fn is_reserved_subject(subject: &[u8], in_system_account: bool) -> bool {
    match subject.first() {
        Some(b'_') => subject.starts_with(b"_GR_."),
        Some(b'$') => {
            subject.starts_with(b"$GR.")
                || subject.starts_with(REPLICATION_PREFIX)
                || (!in_system_account && subject.starts_with(b"$NRG."))
        }
        _ => false,
    }
}

/// Replies that only servers make.
#[inline]
fn is_reserved_reply(reply: &[u8]) -> bool {
    match reply.first() {
        Some(b'_') => reply.starts_with(b"_R_.") || reply.starts_with(b"_GR_."),
        Some(b'$') => {
            reply.starts_with(b"$JS.ACK.")
                || reply.starts_with(b"$GR.")
                || reply.starts_with(REPLICATION_PREFIX)
        }
        _ => false,
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "a test may read the clock")]
mod tests {
    use super::*;
    use crate::account::Limits;
    use crate::permission::{PatternList, Rules};

    fn check(subject: &[u8], reply: Option<&[u8]>, permissions: Option<&Permissions>) -> Result<(), Denied> {
        let account = Account::<u32>::new("A", false, Limits::default());
        let rights = permissions.map(|permissions| (permissions, None));
        PublishGuard::default().check(&account, rights, (subject, reply), Instant::now)
    }

    #[test]
    fn servers_own_subjects_and_replies_are_refused() {
        assert_eq!(check(b"_GR_.abc", None, None), Err(Denied::Subject));
        assert_eq!(check(b"$GR.abc", None, None), Err(Denied::Subject));
        assert_eq!(check(b"$NRG.x", None, None), Err(Denied::Subject));
        assert_eq!(check(b"a", Some(b"_R_.x"), None), Err(Denied::Reply));
        assert_eq!(check(b"a", Some(b"$JS.ACK.x"), None), Err(Denied::Reply));
        assert_eq!(check(b"a", Some(b"$NRG.MY.x"), None), Err(Denied::Reply));
        assert!(is_reserved_subject(b"$NRG.MY.x", true) && !is_reserved_subject(b"$NRG.x", true));
        assert_eq!(check(b"_INBOX.x", Some(b"_INBOX.y"), None), Ok(()));
    }

    #[test]
    fn verdicts_are_remembered_and_bounded() {
        let allow = Some(PatternList::parse(&["ok.>"]));
        let permissions =
            Permissions { publish: Rules { allow, ..Rules::default() }, ..Permissions::default() };
        assert_eq!(check(b"ok.1", None, Some(&permissions)), Ok(()));
        let account = Account::<u32>::new("A", false, Limits::default());
        let mut publisher = PublishGuard::default();
        for n in 0..2 * VERDICTS_MAX {
            let subject = format!("no.{n}");
            for _ in 0..2 {
                let verdict = publisher.check(
                    &account,
                    Some((&permissions, None)),
                    (subject.as_bytes(), None),
                    Instant::now,
                );
                assert_eq!(verdict, Err(Denied::Subject));
            }
            assert!(publisher.verdicts.len() <= VERDICTS_MAX);
        }
    }
}
