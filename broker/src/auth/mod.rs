//! Authenticates clients and assigns their account and permissions.
//!
//! The checks are, in order: mapped certificate names, user and password, token, and `no_auth_user`. All
//! failures look the same to the client.

pub mod oidc;
mod password;
mod renew;

use std::sync::Arc;

use config::options::{Credentials, Options, User};
use hashbrown::HashMap;
use password::Password;
pub use renew::Renewal;
use routing::permission::{Pattern, Permissions, ResponseLimit, Responses, Rules};

use crate::bus::accounts::Registry;
use crate::bus::{Account, Binding, Presented};
use crate::transport::tls;

/// Reason for a failed authentication. The client sees only `Authorization Violation`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Wrong, unknown or missing credentials.
    #[error("authentication failure")]
    Violation,
    /// The user may not use this kind of connection.
    #[error("connection type not allowed")]
    ConnectionType,
}

/// The account, user and permissions of an authenticated client.
#[derive(Debug)]
pub struct Grant {
    account: Arc<Account>,
    user: Option<String>,
    permissions: Option<Arc<Permissions>>,
}

impl Grant {
    /// The binding of a connection to it.
    pub fn into_binding(self) -> Binding {
        let limit = self.permissions.as_ref().and_then(|permissions| permissions.responses);
        Binding {
            account: self.account,
            user: self.user,
            permissions: self.permissions,
            responses: limit.map(|limit| Arc::new(Responses::new(limit))),
        }
    }
}

#[derive(Debug)]
struct UserEntry {
    password: Password,
    account: Arc<Account>,
    permissions: Option<Arc<Permissions>>,
    standard_allowed: bool,
}

/// The users of one configuration. Immutable: a reload makes a new one.
#[derive(Debug)]
pub struct Authenticator {
    users: HashMap<String, UserEntry>,
    /// The token and the account of those who know it.
    token: Option<(Password, Arc<Account>)>,
    /// Account of those who need no credentials at all.
    open: Option<Arc<Account>>,
    no_auth_user: Option<String>,
    map_certificates: bool,
}

impl Authenticator {
    /// Lowers the options; every account they name is in `accounts`.
    pub fn new(options: &Options, accounts: &Registry) -> Self {
        let authorization = &options.authorization;
        let mut users = HashMap::new();
        for (account_name, user) in options.users() {
            let Some(account) = accounts.get(account_name) else { continue };
            let defaults = options
                .account(account_name)
                .map_or(&authorization.default_permissions, |account| &account.default_permissions);
            let permissions = user.permissions.as_ref().or(defaults.as_ref());
            users.insert(user.username.clone(), entry(user, account, permissions));
        }
        let mut token = None;
        match &authorization.credentials {
            Credentials::Open | Credentials::Users(_) => {}
            Credentials::Token(secret) => token = Some((Password::new(secret), accounts.global())),
            Credentials::Single { username, password } => {
                let account = accounts.global();
                let entry = UserEntry {
                    password: Password::new(password),
                    account,
                    permissions: None,
                    standard_allowed: true,
                };
                users.insert(username.clone(), entry);
            }
        }
        let required = !options.has_open_global_account() && (token.is_some() || !users.is_empty());
        Self {
            users,
            token,
            open: (!required).then(|| accounts.global()),
            no_auth_user: options.no_auth_user.clone(),
            map_certificates: options.tls.as_ref().is_some_and(|tls| tls.map),
        }
    }

    /// Whether clients must present credentials.
    pub fn is_required(&self) -> bool {
        self.open.is_none()
    }

    /// Whether `no_auth_user` is configured.
    pub fn has_no_auth_user(&self) -> bool {
        self.no_auth_user.is_some()
    }

    /// Checks what a client presents.
    pub async fn authenticate(
        &self,
        presented: &Presented,
        tls: Option<&tls::Session>,
    ) -> Result<Grant, Refusal> {
        if self.map_certificates {
            let users = self.users.keys().map(String::as_str);
            let name = tls.and_then(|session| session.user(|name| self.users.contains_key(name), users));
            return name.ok_or(Refusal::Violation).and_then(|name| self.grant(name));
        }
        if let Some(name) = &presented.user
            && let Some(user) = self.users.get(name)
        {
            let candidate = presented.password.clone().unwrap_or_default();
            if user.password.matches(candidate).await {
                return self.grant(name);
            }
            return Err(Refusal::Violation);
        }
        if let (Some((token, account)), Some(candidate)) = (&self.token, &presented.token)
            && token.matches(candidate.clone()).await
        {
            return Ok(Grant { account: Arc::clone(account), user: None, permissions: None });
        }
        if let Some(account) = &self.open {
            return Ok(Grant { account: Arc::clone(account), user: None, permissions: None });
        }
        match &self.no_auth_user {
            Some(name) if presented.is_empty() => self.grant(name),
            _ => Err(Refusal::Violation),
        }
    }

    fn grant(&self, name: &str) -> Result<Grant, Refusal> {
        let user = self.users.get(name).ok_or(Refusal::Violation)?;
        if !user.standard_allowed {
            return Err(Refusal::ConnectionType);
        }
        let permissions = user.permissions.clone();
        Ok(Grant { account: Arc::clone(&user.account), user: Some(name.to_owned()), permissions })
    }
}

fn entry(
    user: &User,
    account: Arc<Account>,
    permissions: Option<&config::options::Permissions>,
) -> UserEntry {
    let allowed = &user.allowed_connection_types;
    UserEntry {
        password: Password::new(&user.password),
        account,
        permissions: permissions.map(|permissions| Arc::new(lower(permissions))),
        standard_allowed: allowed.is_empty() || allowed.contains(&config::options::ConnectionType::Standard),
    }
}

/// Allow and deny lists of one direction in the routing core's form.
pub fn lower_rules(side: &config::options::SubjectPermission) -> Rules {
    let rules = |rules: &[config::options::SubjectRule]| -> Vec<Pattern> {
        let pattern = |rule: &config::options::SubjectRule| Pattern {
            subject: rule.subject.as_bytes().into(),
            queue: rule.queue.as_deref().map(|queue| queue.as_bytes().into()),
        };
        rules.iter().map(pattern).collect()
    };
    Rules { allow: side.allow.as_deref().map(rules), deny: rules(&side.deny) }
}

/// Converts configured permissions to the routing crate's type.
fn lower(permissions: &config::options::Permissions) -> Permissions {
    let responses = permissions.responses.map(|responses| ResponseLimit {
        messages_max: responses.max,
        expires: responses.expires.unwrap_or_default(),
    });
    let mut publish = lower_rules(&permissions.publish);
    if responses.is_some() && publish.allow.is_none() {
        // `allow_responses` without an allow list denies all other publishing.
        publish.allow = Some(Vec::new());
    }
    Permissions { publish, subscribe: lower_rules(&permissions.subscribe), responses }
}

#[cfg(test)]
mod tests;
