//! Warns of client restrictions that a user escapes by logging in as a leafnode.

use config::options::{Account, Options};

/// The warnings for a server with a leafnode listener. Each names only the first user that it applies to.
pub(super) fn warnings(options: &Options) -> impl Iterator<Item = String> {
    let login = &options.leafnodes.authorization;
    let has_own_users = !login.users.is_empty() || !login.username.is_empty() || login.nkey.is_some();
    let users = || {
        options.users().filter(move |(_, user)| !has_own_users && user.allowed_connection_types.is_empty())
    };
    let permissions = users().find(|(_, user)| user.permissions.is_some()).map(|(_, user)| {
        format!(
            "User {:?} has permissions and may log in as a leafnode, where they do not cover $JS.ACK. and $MQTT. \
             subjects: set allowed_connection_types",
            user.username
        )
    });
    let limits_only_clients = |account: &&Account| {
        account.limits.max_connections.is_some() && account.limits.max_leafnodes.is_none()
    };
    let limited = users().find_map(|(name, _)| {
        options.accounts.iter().find(|account| account.name == name).filter(limits_only_clients)
    });
    let connections = limited.map(|account| {
        format!(
            "The users of account {:?} may log in as leafnodes, which max_connections does not count: set \
             max_leafnodes or allowed_connection_types",
            account.name
        )
    });
    permissions.into_iter().chain(connections)
}
