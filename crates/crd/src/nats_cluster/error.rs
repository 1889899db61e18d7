//! Errors in the spec of a NatsCluster.

use super::overlay;
use crate::common::{DurationError, Size};

/// Beginning of the names of the operator's own users.
pub const RESERVED_USER: &str = "myelin-operator";

/// Why a spec cannot be acted on. Each text says what to change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// A text is not a duration.
    #[error("{field}: {source}")]
    Duration {
        /// Path of the field.
        field: &'static str,
        /// What is wrong with the text.
        source: DurationError,
    },
    /// A text is not a valid size.
    #[error("{field}: `{text}` is not a valid size: write a whole number or a quantity such as 8Mi")]
    Size {
        /// Path of the field.
        field: &'static str,
        /// The text as written.
        text: String,
    },
    /// The grace period eats the whole lame duck time.
    #[error("lameDuck.gracePeriod must be shorter than lameDuck.duration")]
    GraceTooLong,
    /// The reference minimum of the lame duck time.
    #[error("lameDuck.duration must be at least 30s")]
    LameDuckTooShort,
    /// A user name stands in two accounts.
    #[error("auth.accounts: the user `{user}` appears twice: user names are unique in the whole cluster")]
    DuplicateUser {
        /// The name.
        user: String,
    },
    /// `noAuthUser` names nobody.
    #[error("{listener}.noAuthUser: no user `{user}` in auth.accounts: add the user or correct the name")]
    UnknownNoAuthUser {
        /// The listener's field.
        listener: &'static str,
        /// The name.
        user: String,
    },
    /// A pinned account is not there.
    #[error("routes.accounts: no account `{account}` in auth.accounts: add the account or correct the name")]
    UnknownRouteAccount {
        /// The name.
        account: String,
    },
    /// Servers outside the cluster cannot know a generated password.
    #[error(
        "the servers in routes.extraRoutes cannot know a generated route password: share one with routes.authSecretRef, or set routes.generatePassword to false"
    )]
    UnsharedRoutePassword,
    /// The operator finds its objects by these labels.
    #[error("commonLabels: `{key}`: labels that begin with myelin.dev/ are reserved: choose another key")]
    ReservedLabel {
        /// The label.
        key: String,
    },
    /// `podTemplate.spec` cannot be used.
    #[error(transparent)]
    Overlay(#[from] overlay::OverlayError),
    /// A subject of a permission is not one.
    #[error("auth.accounts: `{subject}` in the permissions of `{user}` is not a valid subject")]
    Subject {
        /// The user.
        user: String,
        /// The text as written.
        subject: String,
    },
    /// An entry of a deny list is not a subject.
    #[error(
        "leafnodes.remotes: `{subject}` in the deny lists of `{remote}` is not a valid subject: correct it"
    )]
    DeniedSubject {
        /// The remote.
        remote: String,
        /// The text as written.
        subject: String,
    },
    /// A server without any user would let everybody in.
    #[error(
        "auth.accounts has no user: add one, set allowedNamespaces to use only NatsAccounts, or disable authentication with auth.mode None and auth.allowAnonymous true"
    )]
    NoUsers,
    /// Anonymous access has to be said twice.
    #[error("auth.mode None disables authentication: set auth.allowAnonymous to true to confirm")]
    AnonymousNotAllowed,
    /// Pods may not be killed before their clients left.
    #[error(
        "terminationGracePeriodSeconds is {seconds}: it must exceed lameDuck.duration, or clients are cut off"
    )]
    GraceBelowLameDuck {
        /// The value.
        seconds: i64,
    },
    /// Streams in memory would not fit.
    #[error(
        "jetstream.memoryStore.maxSize is {bytes} bytes, more than 75 percent of resources.limits.memory ({limit} bytes): make it smaller or the limit larger"
    )]
    MemoryStoreTooLarge {
        /// Bytes asked for.
        bytes: i64,
        /// Memory of a server.
        limit: i64,
    },
    /// Streams in files would not fit.
    #[error(
        "jetstream.fileStore.maxSize is {bytes} bytes, more than 95 percent of the volume ({volume} bytes): make storage.volume.size larger, or leave it unset"
    )]
    FileStoreTooLarge {
        /// Bytes asked for.
        bytes: i64,
        /// Size of the volume.
        volume: i64,
    },
    /// The callout service has no user to connect with.
    #[error(
        "auth.callout.account: auth.accounts has no account `{account}` with a user for the service: add one"
    )]
    CalloutAccount {
        /// The name.
        account: String,
    },
    /// A certificate would have no usable names.
    #[error(
        "{listener}.tls.certManager.publicNamesOnly needs dnsNames (or externalAccess, for clients and websocket), and routes cannot use it: add names or remove it"
    )]
    NoCertificateNames {
        /// The listener's field.
        listener: &'static str,
    },
    /// A Service leaves the cluster without encryption.
    #[error(
        "the Service of `{listener}` carries passwords out of the cluster in clear text: set {listener}.tls, or confirm with {listener}.noTls"
    )]
    Unencrypted {
        /// The listener's field.
        listener: &'static str,
    },
    /// The backup interval is out of range.
    #[error("backup.interval is {text}: choose a value from 10s to 24h")]
    BackupInterval {
        /// The text as written.
        text: String,
    },
    /// Restore points would expire too early.
    #[error("backup.retention is {text}: choose at least 1h, and at least twice backup.interval")]
    BackupRetention {
        /// The text as written.
        text: String,
    },
    /// The operator has users of its own.
    #[error(
        "auth.accounts: `{user}`: names that begin with {RESERVED_USER} are reserved: choose another name"
    )]
    ReservedUser {
        /// The name.
        user: String,
    },
}

/// Bytes of an amount: a whole number, or a quantity with a decimal or binary suffix.
///
/// # Errors
/// When the text is not an amount or does not fit 63 bits.
pub fn bytes(field: &'static str, amount: &Size) -> Result<i64, SpecError> {
    amount.bytes().ok_or_else(|| SpecError::Size { field, text: amount.to_string() })
}
