//! Warns of a connection limit that a user escapes by logging in as a leafnode.

use config::options::{Account, Options};

/// The warning for a server with a leafnode listener. It names only the first account that it applies to.
pub(super) fn warning(options: &Options) -> Option<String> {
    let login = &options.leafnodes.authorization;
    let has_own_users = !login.users.is_empty() || !login.username.is_empty() || login.nkey.is_some();
    let users = || {
        options.users().filter(move |(_, user)| !has_own_users && user.allowed_connection_types.is_empty())
    };
    let limits_only_clients = |account: &&Account| {
        account.limits.max_connections.is_some() && account.limits.max_leafnodes.is_none()
    };
    let limited = users().find_map(|(name, _)| {
        options.accounts.iter().find(|account| account.name == name).filter(limits_only_clients)
    });
    limited.map(|account| {
        format!(
            "The users of account {:?} may log in as leafnodes, which max_connections does not count: set \
             max_leafnodes or allowed_connection_types",
            account.name
        )
    })
}
