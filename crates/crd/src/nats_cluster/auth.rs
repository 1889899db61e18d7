//! Who may connect: accounts, users and what each user may do.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::jetstream::AccountJetStream;
use crate::common::{Duration, SecretKeyRef};

/// How clients prove who they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthMode {
    /// They do not: everybody may do everything.
    None,
    /// By the users listed under `accounts`.
    #[default]
    Config,
}

/// Authentication settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.mode != 'None' || self.allowAnonymous")
        .message("auth.mode None disables authentication: set auth.allowAnonymous to true to confirm, or use mode Config with accounts"),
    validation = Rule::new("self.mode != 'None' || !has(self.accounts)")
        .message("auth.accounts has no effect in auth.mode None: remove accounts, or use mode Config"),
    validation = Rule::new("self.mode != 'None' || !has(self.systemUsers)")
        .message("auth.systemUsers requires auth.mode Config"),
    validation = Rule::new("!has(self.accounts) || self.accounts.all(a, a.name != self.systemAccount)")
        .message("the system account cannot be listed in auth.accounts: use auth.systemUsers, or give the account in auth.accounts another name")
)]
pub struct Auth {
    /// Config authenticates clients as the users in accounts. None admits every client and requires
    /// allowAnonymous.
    #[serde(default)]
    pub mode: AuthMode,
    /// Confirms that clients may connect without credentials. Required for mode None and clients.noAuthUser.
    #[serde(default)]
    pub allow_anonymous: bool,
    /// Name of the system account.
    #[serde(default = "default_system_account")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub system_account: String,
    /// Users of the system account, for administration commands such as `nats server report jetstream`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub system_users: Vec<User>,
    /// Accounts. Each has its own subjects and streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub accounts: Vec<Account>,
}

impl Auth {
    /// The users of all accounts, including the system account.
    pub fn users(&self) -> Vec<&User> {
        self.accounts.iter().flat_map(|account| &account.users).chain(&self.system_users).collect()
    }
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            mode: AuthMode::Config,
            allow_anonymous: false,
            system_account: default_system_account(),
            accounts: Vec::new(),
            system_users: Vec::new(),
        }
    }
}

fn default_system_account() -> String {
    "SYS".to_owned()
}

/// A NATS account and its users.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// Name of the account.
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[A-Za-z0-9_-]+$"))]
    pub name: String,
    /// Users of the account.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub users: Vec<User>,
    /// JetStream limits of the account. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jetstream: Option<AccountJetStream>,
}

/// A user with a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// User name. Must be unique across all accounts.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[^\s\x00-\x1f]+$"))]
    pub name: String,
    /// The Secret that holds the password, plain or as bcrypt (`$2a$`...). A change is reloaded without a restart.
    pub password_secret_ref: SecretKeyRef,
    /// Permissions of the user. Unrestricted within the account if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
}

/// Permissions of a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Permissions {
    /// Subjects the user may publish to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publish: Option<SubjectRules>,
    /// Subjects the user may subscribe to. An entry may name a queue group after a space.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subscribe: Option<SubjectRules>,
    /// Lets the user answer requests that it receives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_responses: Option<AllowResponses>,
}

/// Subjects that are allowed and denied; a denied subject wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubjectRules {
    /// Allowed subjects, with wildcards. All when unset.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub allow: Vec<String>,
    /// Denied subjects, with wildcards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub deny: Vec<String>,
}

/// Limits on replies to requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct AllowResponses {
    /// Maximum number of replies per request. Defaults to 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max: Option<i64>,
    /// How long the user may reply to a request. Defaults to 2m.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Duration>,
}
