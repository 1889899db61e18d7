//! Users, nkeys and tokens from the configuration, and the settings of each listener.
//!
//! Finding the user that a client claims to be is separate from checking its proof, because auth callout
//! takes over the check for most users.

use config::options::{ConnectionType, Credentials, OidcIdentity, Options, Tls, User};
use hashbrown::HashMap;
use protocol::stamp::Login;

use super::attempt::{Attempt, Grant, Refusal};
use super::leafnode::is_leafnode;
use super::password::{Occasion, Password};
use super::{permissions, signature};
use crate::bus::Presented;
use crate::bus::accounts::Registry;

/// A configured identity.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) proof: Proof,
    pub(super) grant: Grant,
}

/// How a client proves that it is a configured identity.
#[derive(Debug)]
pub(super) enum Proof {
    Password(Password),
    Token(Password),
    /// A signature of the nonce by the key that is the user's name.
    Signature,
    /// Nothing in CONNECT proves it: the user has no password and some listener maps certificates to it, or
    /// the identity is that of an open server.
    Implicit,
}

/// The identity that a client claims.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim<'a> {
    pub(super) entry: &'a Entry,
    /// True for a mapped certificate, `no_auth_user` and an open server, which need no further proof.
    pub(super) is_proven: bool,
    /// Whether a certificate has selected it.
    has_certificate: bool,
}

/// The settings that differ between the kinds of connection.
#[derive(Debug, Default)]
struct Listener {
    /// The only user of an `authorization` block.
    single: Option<Entry>,
    token: Option<Entry>,
    /// Set if clients need no credentials.
    open: Option<Entry>,
    no_auth_user: Option<String>,
    maps_certificates: bool,
}

/// All identities of one configuration.
#[derive(Debug)]
pub(super) struct Users {
    by_name: HashMap<String, Entry>,
    by_nkey: HashMap<String, Entry>,
    /// Users that log in with an OIDC token, in configuration order. They cannot be claimed by name.
    pub(super) by_token: Vec<(OidcIdentity, Grant)>,
    /// In the order of `KINDS`.
    listeners: [Listener; KINDS.len()],
}

const KINDS: [ConnectionType; 6] = [
    ConnectionType::Standard,
    ConnectionType::Websocket,
    ConnectionType::Mqtt,
    ConnectionType::MqttWebsocket,
    ConnectionType::Leafnode,
    ConnectionType::LeafnodeWebsocket,
];

impl Users {
    /// Every account that the options name must be in `accounts`.
    pub(super) fn new(options: &Options, accounts: &Registry) -> Self {
        let mut users = Self {
            by_name: HashMap::new(),
            by_nkey: HashMap::new(),
            by_token: Vec::new(),
            listeners: KINDS.map(|kind| Listener::new(options, accounts, kind)),
        };
        for (account_name, user) in options.users() {
            let Some(account) = accounts.get(account_name) else { continue };
            let defaults = options
                .account(account_name)
                .map_or(&options.authorization.default_permissions, |account| &account.default_permissions);
            let types = &user.allowed_connection_types;
            let grant = Grant {
                user: Some(user.username.clone()),
                permissions: user.permissions.as_ref().or(defaults.as_ref()).map(permissions::from_config),
                connection_types: (!types.is_empty()).then(|| types.iter().copied().collect()),
                proxy_required: user.proxy_required,
                ..Grant::new(account)
            };
            users.add(user, grant);
        }
        users
    }

    fn add(&mut self, user: &User, grant: Grant) {
        if let Some(rule) = &user.oidc {
            self.by_token.push((rule.clone(), grant));
        } else if user.is_nkey {
            self.by_nkey.insert(user.username.clone(), Entry { proof: Proof::Signature, grant });
        } else {
            let is_mapped =
                KINDS.into_iter().any(|kind| self.listener(kind).maps_certificates && grant.allows(kind));
            let proof = if is_mapped && user.password.is_empty() {
                Proof::Implicit
            } else {
                Proof::Password(Password::new(&user.password))
            };
            self.by_name.insert(user.username.clone(), Entry { proof, grant });
        }
    }

    fn listener(&self, kind: ConnectionType) -> &Listener {
        &self.listeners[KINDS.iter().position(|known| *known == kind).unwrap_or(0)]
    }

    pub(super) fn is_open(&self, kind: ConnectionType) -> bool {
        self.listener(kind).open.is_some()
    }

    pub(super) fn has_no_auth_user(&self, kind: ConnectionType) -> bool {
        self.listener(kind).no_auth_user.is_some()
    }

    /// The grant of the user with this name or nkey.
    pub(super) fn grant(&self, kind: ConnectionType, name: &str) -> Option<&Grant> {
        let entry = self.named(self.listener(kind), name).or_else(|| self.by_nkey.get(name));
        let by_token = || self.by_token.iter().map(|(_, grant)| grant).find(|grant| is_named(grant, name));
        entry.map(|entry| &entry.grant).or_else(by_token)
    }

    fn named<'a>(&'a self, listener: &'a Listener, name: &str) -> Option<&'a Entry> {
        listener
            .single
            .as_ref()
            .filter(|entry| is_named(&entry.grant, name))
            .or_else(|| self.by_name.get(name))
    }

    /// Selects an identity by nkey, mapped certificate, user name, token or `no_auth_user`, in that order.
    pub(super) fn find(&self, attempt: &Attempt) -> Option<Claim<'_>> {
        let (listener, credentials) = (self.listener(attempt.connection_type), &attempt.credentials);
        let no_auth_user = listener.no_auth_user.as_deref();
        let default = no_auth_user.filter(|_| credentials.is_anonymous());
        let proven = |entry| Claim { entry, is_proven: true, has_certificate: false };
        let unproven = |entry| Claim { entry, is_proven: false, has_certificate: false };
        if let Some(nkey) = credentials.nkey.as_deref().filter(|_| !self.by_nkey.is_empty()) {
            return self
                .by_nkey
                .get(nkey)
                .map(|entry| Claim { is_proven: no_auth_user == Some(nkey), ..unproven(entry) });
        }
        if let Some(entry) = default.and_then(|name| self.by_nkey.get(name)) {
            return Some(proven(entry));
        }
        if listener.maps_certificates {
            return self
                .map_certificate(listener, attempt)
                .map(|entry| Claim { has_certificate: true, ..proven(entry) });
        }
        let named = credentials.user.as_deref().and_then(|name| self.named(listener, name));
        let by_token = || listener.token.as_ref().filter(|_| credentials.token.is_some());
        let implied = || listener.open.as_ref().or_else(|| self.named(listener, default?));
        match named {
            // A certificate-mapped user without a password can be claimed by name only if it is `no_auth_user`.
            Some(entry @ Entry { proof: Proof::Implicit, .. }) => {
                Some(Claim { is_proven: no_auth_user == credentials.user.as_deref(), ..unproven(entry) })
            }
            _ => named.or_else(by_token).map(unproven).or_else(|| implied().map(proven)),
        }
    }

    fn map_certificate<'a>(&'a self, listener: &'a Listener, attempt: &Attempt) -> Option<&'a Entry> {
        let is_allowed = |entry: &&Entry| entry.grant.allows(attempt.connection_type);
        let entries = self.by_name.values().chain(&listener.single).filter(is_allowed);
        let name = attempt.tls.as_ref()?.user(
            |name| self.named(listener, name).filter(is_allowed).is_some(),
            entries.filter_map(|entry| entry.grant.user.as_deref()),
        )?;
        self.named(listener, name)
    }
}

fn is_named(grant: &Grant, name: &str) -> bool {
    grant.user.as_deref() == Some(name)
}

/// The `tls` block of a kind of connection. For MQTT or a leafnode over WebSocket, this is the `mqtt` or
/// `leafnodes` block, although the `websocket` block configures the TLS handshake.
pub(super) fn tls_options(options: &Options, kind: ConnectionType) -> Option<&Tls> {
    match kind {
        ConnectionType::Standard | ConnectionType::InProcess => options.tls.as_ref(),
        ConnectionType::Websocket => options.websocket.as_ref()?.tls.as_ref(),
        ConnectionType::Mqtt | ConnectionType::MqttWebsocket => options.mqtt.as_ref()?.tls.as_ref(),
        ConnectionType::Leafnode | ConnectionType::LeafnodeWebsocket => options.leafnodes.tls.as_ref(),
    }
}

/// Whether these are MQTT clients that log in like the other clients of the WebSocket port. `mqtt.no_auth_user` does not
/// apply to them, because it would open a port that demands a login.
fn has_login_of_websocket(options: &Options, kind: ConnectionType) -> bool {
    kind == ConnectionType::MqttWebsocket
        && options.mqtt.as_ref().is_some_and(|own| own.credentials == Credentials::Open)
}

/// The credentials and the `no_auth_user` that apply to a kind of connection.
fn login_options(options: &Options, kind: ConnectionType) -> (&Credentials, &Option<String>) {
    let websocket = options.websocket.as_ref();
    let general = &options.authorization.credentials;
    let own = match kind {
        ConnectionType::MqttWebsocket if has_login_of_websocket(options, kind) => {
            return login_options(options, ConnectionType::Websocket);
        }
        ConnectionType::Websocket => websocket.map(|own| (&own.credentials, &own.no_auth_user)),
        ConnectionType::Mqtt | ConnectionType::MqttWebsocket => {
            options.mqtt.as_ref().map(|own| (&own.credentials, &own.no_auth_user))
        }
        ConnectionType::LeafnodeWebsocket => websocket
            .filter(|own| own.credentials != Credentials::Open || own.no_auth_user.is_some())
            // A listener with credentials admits no anonymous leafnode, although nats-server's does.
            .map(|own| {
                (if *general == Credentials::Open { &own.credentials } else { general }, &own.no_auth_user)
            }),
        ConnectionType::Standard | ConnectionType::InProcess | ConnectionType::Leafnode => None,
    };
    own.filter(|(credentials, no_auth_user)| **credentials != Credentials::Open || no_auth_user.is_some())
        .unwrap_or((general, &options.no_auth_user))
}

/// Whether a leafnode could avoid the certificate that its listener requires by connecting over WebSocket.
fn skips_certificate_check(options: &Options, kind: ConnectionType) -> bool {
    let verifies = |kind| tls_options(options, kind).is_some_and(|tls| tls.verify);
    kind == ConnectionType::LeafnodeWebsocket && verifies(kind) && !verifies(ConnectionType::Websocket)
}

impl Listener {
    fn new(options: &Options, accounts: &Registry, kind: ConnectionType) -> Self {
        let (credentials, no_auth_user) = login_options(options, kind);
        let is_open = !options.is_auth_required() && options.no_auth_user.is_none();
        // An anonymous leafnode joins `leafnodes.authorization.account` only if no users are configured.
        let named = options.leafnodes.authorization.account.as_deref();
        let named = named.filter(|_| is_leafnode(kind) && is_open && options.users().next().is_none());
        let grant =
            Grant::new(named.and_then(|name| accounts.get(name)).unwrap_or_else(|| accounts.global()));
        let maps = |kind| tls_options(options, kind).is_some_and(|tls| tls.map);
        let mut listener = Self {
            no_auth_user: no_auth_user.clone(),
            maps_certificates: maps(kind)
                || (has_login_of_websocket(options, kind) && maps(ConnectionType::Websocket)),
            ..Self::default()
        };
        match credentials {
            Credentials::Token(token) => {
                listener.token = Some(Entry { proof: Proof::Token(Password::new(token)), grant });
            }
            Credentials::Single { username, password } => {
                let grant = Grant { user: Some(username.clone()), ..grant };
                listener.single = Some(Entry { proof: Proof::Password(Password::new(password)), grant });
            }
            Credentials::Open | Credentials::Users(_) => {
                if is_open && no_auth_user.is_none() && !skips_certificate_check(options, kind) {
                    listener.open = Some(Entry { proof: Proof::Implicit, grant });
                }
            }
        }
        listener
    }
}

impl Claim<'_> {
    /// Checks the client's proof.
    pub(super) async fn verify(self, attempt: &Attempt, occasion: Occasion) -> Result<Grant, Refusal> {
        let (credentials, grant) = (&attempt.credentials, &self.entry.grant);
        let is_proven = self.is_proven
            || match &self.entry.proof {
                Proof::Password(own) => {
                    own.check(credentials.password.clone().unwrap_or_default(), occasion).await
                }
                Proof::Token(own) => own.check(credentials.token.clone().unwrap_or_default(), occasion).await,
                Proof::Signature => {
                    grant.user.as_deref().is_some_and(|key| signature::is_signed_by(attempt, key))
                }
                Proof::Implicit => false,
            };
        if is_proven {
            return Ok(Grant { login: self.login(), ..grant.clone() });
        }
        Err(Refusal::Credentials(match self.entry.proof {
            Proof::Password(_) => "wrong password",
            Proof::Token(_) => "wrong token",
            Proof::Signature => "wrong nkey signature",
            Proof::Implicit => "the user must log in with its certificate",
        }))
    }

    /// The proof that [`Self::verify`] relies on.
    fn login(self) -> Login {
        match &self.entry.proof {
            _ if self.has_certificate => Login::Tls,
            _ if self.is_proven => Login::None,
            Proof::Password(own) if !own.secret.is_empty() => Login::Password,
            Proof::Token(_) => Login::Token,
            Proof::Signature => Login::Nkey,
            Proof::Password(_) | Proof::Implicit => Login::None,
        }
    }

    /// Fills in the name of a user that needs no proof. A client without credentials also gets its password.
    pub(super) fn describe(&self, credentials: &mut Presented) {
        let name = self.entry.grant.user.clone();
        match &self.entry.proof {
            Proof::Signature => credentials.nkey = name,
            Proof::Password(own) if credentials.is_anonymous() => {
                (credentials.user, credentials.password) = (name, Some(own.secret.clone()));
            }
            _ => credentials.user = name,
        }
    }

    /// Whether the proof of one claim is a proof of the other, given the same user.
    pub(super) fn has_same_proof(&self, other: &Self) -> bool {
        match (&self.entry.proof, &other.entry.proof) {
            (Proof::Password(one), Proof::Password(other)) | (Proof::Token(one), Proof::Token(other)) => {
                one.secret == other.secret
            }
            (Proof::Signature, Proof::Signature) => true,
            _ => false,
        }
    }
}
