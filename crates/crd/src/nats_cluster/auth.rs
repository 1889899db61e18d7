//! Who may connect: accounts, users and what each user may do.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::jetstream::AccountJetStream;
use super::links::KeyRef;
use crate::common::{Duration, SecretKeyRef};
use crate::limits::Limits;
use crate::stamp::Stamp;

/// How clients prove who they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthMode {
    /// They do not: everybody may do everything.
    None,
    /// By one shared token, which gives full access to the global account.
    Token,
    /// By the users listed under `accounts`, and by NatsUsers.
    #[default]
    Config,
    /// As in Config, and all other clients by an auth callout service.
    Callout,
    /// By user JWTs that descend from a trusted NATS operator.
    Jwt,
}

impl AuthMode {
    /// Whether all clients share the global account.
    #[must_use]
    pub const fn uses_global_account(self) -> bool {
        matches!(self, Self::None | Self::Token)
    }

    /// Whether accounts and users are written into the server configuration.
    #[must_use]
    pub const fn has_users(self) -> bool {
        matches!(self, Self::Config | Self::Callout)
    }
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
        .message("auth.systemUsers requires auth.mode Config, Callout or Token"),
    validation = Rule::new("(self.mode == 'Token') == has(self.tokenSecretRef)")
        .message("auth.mode Token and auth.tokenSecretRef go together: set both or neither"),
    validation = Rule::new("self.mode != 'Token' || !has(self.accounts)")
        .message("a token cannot be combined with accounts: remove auth.accounts, or use mode Config"),
    validation = Rule::new("(self.mode == 'Callout') == has(self.callout)")
        .message("auth.mode Callout and auth.callout go together: set both or neither"),
    validation = Rule::new("(self.mode == 'Jwt') == has(self.jwt)")
        .message("auth.mode Jwt and auth.jwt go together: set both or neither"),
    validation = Rule::new("self.mode != 'Jwt' || (!has(self.accounts) && !has(self.systemUsers))")
        .message("in auth.mode Jwt, accounts and users are JWTs: remove auth.accounts and auth.systemUsers"),
    validation = Rule::new("(self.mode == 'Jwt') == (oldSelf.mode == 'Jwt')")
        .message("auth.mode cannot change to or from Jwt, because every account would get another identity: create a new NatsCluster"),
    validation = Rule::new("!has(self.stamp) || self.mode in ['Token', 'None']")
        .message("auth.stamp requires auth.mode Token or None: otherwise set stamp in the account"),
    validation = Rule::new("!has(self.serviceAccounts) || self.mode in ['Config', 'Callout']")
        .message("auth.serviceAccounts requires auth.mode Config or Callout"),
    validation = Rule::new("!has(self.accounts) || self.accounts.all(a, a.name != self.systemAccount)")
        .message("the system account cannot be listed in auth.accounts: use auth.systemUsers, or give the account in auth.accounts another name")
)]
pub struct Auth {
    /// Config authenticates clients as the users in accounts and as NatsUsers. Callout passes all other clients to
    /// an auth callout service. Jwt trusts a NATS operator JWT. Token admits clients with one shared token to the
    /// global account. None admits every client to it and requires allowAnonymous.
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
    /// In modes Token and None, the subjects whose messages name their verified publisher. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// Lets NatsUsers log in with ServiceAccount tokens. Adding or removing it restarts the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_accounts: Option<ServiceAccountLogin>,
    /// The Secret that holds the token of mode Token, in plain text. A change is reloaded without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret_ref: Option<KeyRef>,
    /// Settings for mode Callout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub callout: Option<Callout>,
    /// Settings for mode Jwt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwt: Option<Jwt>,
}

/// Login with projected ServiceAccount tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccountLogin {
    /// The audience that tokens must have. Defaults to `<name>.<namespace>.svc`. Do not use the API server's
    /// audience: the tokens would be valid there too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub audience: Option<String>,
}

/// Delegates authentication to a NATS service. Users in auth.accounts and NatsUsers bypass it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Callout {
    /// Public account NKey that signs the service's responses.
    #[schemars(regex(pattern = r"^A[A-Z2-7]{55}$"))]
    pub issuer: String,
    /// The account in auth.accounts that the service connects to. Its users see the credentials of clients, so
    /// use it for nothing else.
    #[schemars(length(min = 1, max = 64))]
    pub account: String,
    /// Public curve key of the service. Encrypts requests and responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^X[A-Z2-7]{55}$"))]
    pub xkey: Option<String>,
    /// How long a login may take. Defaults to 2s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
}

/// Decentralized JWT authentication.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// Secret with the operator JWT in `operator.jwt`, account JWTs to preload in `<account>.jwt`, and the user
    /// credentials that Myelin's operator connects with in `<account>.creds`. Both are required for the system
    /// account.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Full stores the account JWTs that `nsc push` sends. Memory knows only those in the Secret.
    #[serde(default)]
    pub resolver: Resolver,
    /// Lets `nsc push --prune` delete accounts from a Full resolver.
    #[serde(default)]
    pub allow_delete: bool,
}

/// Where servers find account JWTs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Resolver {
    /// In a directory that the servers keep synchronized.
    #[default]
    Full,
    /// In the configuration.
    Memory,
}

impl Auth {
    /// The inline accounts that streams and autoscalers may use. The callout account is not among them, because a
    /// stream there could capture the credentials of clients.
    pub fn managed_accounts(&self) -> impl Iterator<Item = &str> {
        let callout = self.callout.as_ref().map(|callout| callout.account.as_str());
        self.accounts.iter().map(|account| account.name.as_str()).filter(move |name| Some(*name) != callout)
    }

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
            stamp: None,
            service_accounts: None,
            token_secret_ref: None,
            callout: None,
            jwt: None,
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
    /// Connection and traffic limits of the account. Unlimited if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    /// Subjects whose messages name their verified publisher. None if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

/// A user with a password or an NKey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.passwordSecretRef) != has(self.publicKey)")
    .message("set exactly one of passwordSecretRef and publicKey in a user"))]
pub struct User {
    /// User name. Must be unique across all accounts.
    #[schemars(length(min = 1, max = 128), regex(pattern = r"^[^\s\x00-\x1f]+$"))]
    pub name: String,
    /// The Secret that holds the password, plain or as bcrypt (`$2a$`...). A change is reloaded without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_secret_ref: Option<SecretKeyRef>,
    /// The public NKey of the user, which logs in with its seed instead of a name and password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 56), regex(pattern = r"^U[A-Z2-7]{55}$"))]
    pub public_key: Option<String>,
    /// Permissions of the user. Unrestricted within the account if omitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permissions: Option<Permissions>,
    /// Listeners that the user may connect to. All if omitted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub connection_types: Vec<ConnectionType>,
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

/// A kind of listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConnectionType {
    /// The client port.
    Standard,
    /// The WebSocket port.
    WebSocket,
    /// The leafnode port.
    Leafnode,
    /// A leafnode on the WebSocket port.
    LeafnodeWebSocket,
    /// The MQTT port.
    Mqtt,
    /// An MQTT client on the WebSocket port.
    MqttWebSocket,
}

/// Subjects that are allowed and denied; a denied subject wins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubjectRules {
    /// Allowed subjects, with wildcards. All if omitted, and none if the list is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub allow: Option<Vec<String>>,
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
