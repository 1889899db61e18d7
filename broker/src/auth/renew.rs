//! Re-authentication of existing connections after a reload.

use std::sync::Arc;

use super::{Authenticator, Grant, Presented, Refusal};
use crate::bus::Binding;
use crate::transport::tls;

/// Result of re-authenticating a connection.
#[derive(Debug)]
pub enum Renewal {
    /// Nothing changed.
    Unchanged,
    /// Same account and user, but different permissions.
    Changed(Binding),
    /// The user was removed or moved to another account.
    Gone,
    /// The credentials are no longer valid.
    Refused(Refusal),
}

impl Authenticator {
    /// Re-authenticates a connection that `old` accepted. Unchanged secrets are not hashed again, because
    /// each hash takes about 100 ms.
    pub async fn renew(
        &self,
        old: &Self,
        presented: &Presented,
        tls: Option<&tls::Session>,
        binding: &Binding,
    ) -> Renewal {
        let grant = match self.grant_as_before(old, presented, binding) {
            Some(grant) => grant,
            None => self.authenticate(presented, tls).await,
        };
        match grant {
            Ok(grant) if Arc::ptr_eq(&grant.account, &binding.account) && grant.user == binding.user => {
                grant.renewed(binding)
            }
            Ok(_) => Renewal::Gone,
            Err(_) if binding.user.as_ref().is_some_and(|user| !self.has_user(user, binding)) => {
                Renewal::Gone
            }
            Err(refusal) => Renewal::Refused(refusal),
        }
    }

    fn has_user(&self, name: &str, binding: &Binding) -> bool {
        self.users.get(name).is_some_and(|user| Arc::ptr_eq(&user.account, &binding.account))
    }

    /// The grant for a connection whose secret is unchanged. `None` if a full check is needed.
    fn grant_as_before(
        &self,
        old: &Self,
        presented: &Presented,
        binding: &Binding,
    ) -> Option<Result<Grant, Refusal>> {
        if self.map_certificates || old.map_certificates {
            return None;
        }
        match (&binding.user, &presented.user) {
            (Some(bound), Some(claimed)) if bound == claimed => {
                let (before, now) = (old.users.get(bound)?, self.users.get(bound)?);
                (before.password.secret == now.password.secret).then(|| self.grant(bound))
            }
            (None, None) if presented.token.is_some() => {
                let ((before, _), (now, account)) = (old.token.as_ref()?, self.token.as_ref()?);
                let grant = || Ok(Grant { account: Arc::clone(account), user: None, permissions: None });
                (before.secret == now.secret).then(grant)
            }
            _ => None,
        }
    }
}

impl Grant {
    /// Compares with the existing binding. Pending response permissions are kept if their limits are
    /// unchanged.
    fn renewed(self, binding: &Binding) -> Renewal {
        if self.permissions == binding.permissions {
            return Renewal::Unchanged;
        }
        let limit = |permissions: &Option<Arc<routing::permission::Permissions>>| {
            permissions.as_ref().and_then(|permissions| permissions.responses)
        };
        let same_responses = limit(&self.permissions) == limit(&binding.permissions);
        let mut renewed = self.into_binding();
        if same_responses {
            renewed.responses.clone_from(&binding.responses);
        }
        Renewal::Changed(renewed)
    }
}
