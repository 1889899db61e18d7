//! The subjects that may cross a link: user permissions, deny lists and the boundaries of JetStream domains.

use std::sync::Arc;

use config::account_hash::Scope;
use config::options::{LeafRemote, Options};
use protocol::info::{Info, LeafConnect, SubjectPermission};
use routing::permission::{Pattern, PatternList, Permissions, Rules};

use crate::bus::{Account, LeafPermissions, domain_aliases};

/// Subjects that each JetStream domain serves for itself.
const JETSTREAM_API: [&str; 3] = ["$JS.API.>", "$KV.>", "$OBJ.>"];
/// Subjects of replication in the system account.
const REPLICATION: [&str; 2] = ["$JSC.>", "$NRG.>"];

/// The local end of a link.
#[derive(Clone, Copy)]
pub(super) struct End<'a> {
    pub(super) options: &'a Options,
    pub(super) account: &'a Account,
    /// The link extends one JetStream domain, and so is not its boundary.
    pub(super) is_extended: bool,
}

impl End<'_> {
    /// The permissions of a connection that the peer dialled. The user's are seen from the peer's side.
    pub(super) fn accepted(
        self,
        user: Option<&Permissions>,
        connect: &LeafConnect,
    ) -> Option<Arc<LeafPermissions>> {
        let Permissions { publish, subscribe, .. } = user.cloned().unwrap_or_default();
        let deny_pub =
            expand(&connect.deny_pub, Scope::deny_list(&connect.remote_account, self.account.name()));
        // The index is by subject, so the peer could make entries with a queue slow. It filters those itself.
        let plain = deny_pub.iter().map(|text| Pattern::parse(text)).filter(|entry| entry.queue.is_none());
        let user_deny = Some(publish.deny.clone());
        self.finish(
            Rules { deny: subscribe.deny.with(plain), ..subscribe },
            publish,
            user_deny,
            !connect.is_hub,
        )
    }

    /// The permissions of a connection that this server dialled, given the hub's account and INFO.
    pub(super) fn solicited(
        self,
        remote: &LeafRemote,
        hub_account: &str,
        info: &Info,
    ) -> Option<Arc<LeafPermissions>> {
        let (send, receive) = (from_wire(info.export.as_ref()), from_wire(info.import.as_ref()));
        let scope = Scope::deny_list(self.account.name(), hub_account);
        let [exports, imports] = [&remote.deny_exports, &remote.deny_imports].map(|list| expand(list, scope));
        self.finish(denying(send, &exports), denying(receive, &imports), None, false)
    }

    /// Whether the account has no JetStream here, and is configured to use this domain's.
    fn defers_to(self, domain: &str) -> bool {
        let name = self.account.name();
        !self.account.is_system()
            && self.options.default_js_domain.get(name).is_some_and(|own| own == domain)
            && self.options.accounts.iter().any(|own| own.name == name && own.jetstream.is_none())
    }

    /// `user_deny` is present if the peer has logged in here.
    fn finish(
        self,
        mut send: Rules,
        mut receive: Rules,
        user_deny: Option<PatternList>,
        announces_holds: bool,
    ) -> Option<Arc<LeafPermissions>> {
        let (is_system, jetstream) = (self.account.is_system(), &self.options.jetstream);
        let passes_api = !is_system
            && self.options.default_js_domain.get(self.account.name()).is_some_and(String::is_empty);
        if !self.is_extended && !passes_api {
            let mut denied = JETSTREAM_API.to_vec();
            denied.extend(REPLICATION.iter().filter(|_| is_system));
            (send, receive) = (denying(send, &denied), denying(receive, &denied));
            // A peer with the same domain name must not answer for this one.
            if let Some(domain) =
                jetstream.domain.as_ref().filter(|own| jetstream.enabled && !self.defers_to(own))
            {
                send = denying(send, &[format!("$JS.{domain}.API.>")]);
            }
        }
        let is_open = send == Rules::default() && receive == Rules::default();
        let aliases = domain_aliases(self.options, self.account.name());
        (!is_open).then(|| {
            Arc::new(LeafPermissions {
                send,
                announce: receive.clone(),
                receive,
                is_accepted: user_deny.is_some(),
                user_deny: user_deny.unwrap_or_default(),
                aliases,
                announces_holds,
            })
        })
    }
}

/// The form of rules in INFO. `None` if they allow everything. With `allows_responses`, the peer must be able to
/// send to reply subjects, which no rule names.
pub(super) fn to_wire(rules: &Rules, allows_responses: bool) -> Option<SubjectPermission> {
    // In INFO, an empty allow list allows everything.
    if rules.allow.as_ref().is_some_and(|allow| allow.is_empty()) && !allows_responses {
        return Some(SubjectPermission { allow: Vec::new(), deny: vec![">".to_owned()] });
    }
    let text = |pattern: &Pattern| {
        let words = [Some(&*pattern.subject), pattern.queue.as_deref()].into_iter().flatten();
        String::from_utf8_lossy(&words.collect::<Vec<_>>().join(&b' ')).into_owned()
    };
    let wire = SubjectPermission {
        allow: rules.allow.as_deref().unwrap_or_default().iter().map(text).collect(),
        deny: rules.deny.iter().map(text).collect(),
    };
    (wire != SubjectPermission::default()).then_some(wire)
}

fn from_wire(wire: Option<&SubjectPermission>) -> Rules {
    let Some(wire) = wire else { return Rules::default() };
    let allow = (!wire.allow.is_empty()).then(|| PatternList::parse(&wire.allow));
    Rules { allow, deny: PatternList::parse(&wire.deny) }
}

/// Replaces `{{account-hash()}}` and its relatives. Only a peer can send an invalid one, which then stays a literal.
fn expand(subjects: &[String], scope: Scope<'_>) -> Vec<String> {
    subjects.iter().map(|subject| scope.expand(subject).unwrap_or_else(|_| subject.clone())).collect()
}

fn denying(mut rules: Rules, subjects: &[impl AsRef<str>]) -> Rules {
    rules.deny = rules.deny.with(subjects.iter().map(|text| Pattern::parse(text.as_ref())));
    rules
}
