//! Which gateways and leafnodes share this server's JetStream, as far as the configuration decides that.

use config::options::{ExtensionHint, LeafRemote, Options};
use protocol::info::Info;

/// Subjects that do not cross a connection between two separate JetStreams.
pub const BOUNDARY_SUBJECTS: [&str; 5] = ["$JS.API.>", "$KV.>", "$OBJ.>", "$NRG.>", "$JSC.>"];

/// Whether the remote can carry replication: it is bound to the system account and does not deny `$NRG.>`.
fn carries_replication(options: &Options, remote: &LeafRemote) -> bool {
    let mut denied = remote.deny_imports.iter().chain(&remote.deny_exports);
    !remote.disabled
        && options.system_account_name() == Some(&remote.account)
        && !denied.any(|pattern| subject::is_subset(b"$NRG.MY.>", pattern.as_bytes()))
}

fn has_system_remote(options: &Options) -> bool {
    options.leafnodes.remotes.iter().any(|remote| carries_replication(options, remote))
}

fn will_extend(options: &Options) -> bool {
    options.jetstream.extension_hint == Some(ExtensionHint::WillExtend)
}

/// Whether JetStream, if enabled, can have peers.
pub fn is_clustered(options: &Options) -> bool {
    // A leafnode may have a `cluster` block only to name itself.
    let has_routes = options.cluster.as_ref().is_some_and(|cluster| {
        cluster.listen.is_some() || !cluster.routes.is_empty() || options.leafnodes.remotes.is_empty()
    });
    has_routes || options.gateway.is_some() || will_extend(options)
}

/// Whether servers of other clusters can connect, or be connected to.
pub fn is_linked(options: &Options) -> bool {
    options.gateway.is_some() || options.leafnodes.listen.is_some() || !options.leafnodes.remotes.is_empty()
}

/// Whether no other server can connect, or be connected to.
pub fn is_alone(options: &Options) -> bool {
    options.cluster.is_none() && !is_linked(options)
}

/// Whether leafnodes may extend this server's domain. A server without JetStream can pass them on to its cluster.
pub fn is_offered(options: &Options) -> bool {
    let jetstream = &options.jetstream;
    options.system_account_name().is_some()
        && if jetstream.enabled {
            is_clustered(options)
        } else {
            jetstream.domain.is_some() || will_extend(options)
        }
}

/// Whether this server extends the domain of a hub that offers it and has the same domain name.
pub fn is_wanted(options: &Options) -> bool {
    is_offered(options)
        && has_system_remote(options)
        && options.jetstream.extension_hint != Some(ExtensionHint::NoExtend)
}

/// The local accounts whose API requests a hub may answer: this server may extend its domain, or an empty
/// `default_js_domain` lets the requests pass.
pub fn hub_accounts(options: &Options) -> Vec<String> {
    let passes = |account: &str| {
        is_wanted(options) || options.default_js_domain.get(account).is_some_and(String::is_empty)
    };
    let remotes =
        options.leafnodes.remotes.iter().filter(|remote| !remote.disabled && passes(&remote.account));
    remotes.map(|remote| remote.account.clone()).collect()
}

/// Whether the gateway that sent `info` may lead to another JetStream, which would answer the same requests.
///
/// Domains count even where JetStream is disabled, because other servers of those clusters may have it.
pub fn is_boundary(options: &Options, info: &Info) -> bool {
    let jetstream = &options.jetstream;
    match info.myelin_frames {
        Some(_) => jetstream.domain.as_deref().unwrap_or_default() != info.domain,
        // nats-server tells gateways nothing about its JetStream.
        None => jetstream.enabled || jetstream.domain.is_some(),
    }
}
