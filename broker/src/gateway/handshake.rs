//! The decisions of the gateway handshake, without I/O.
//!
//! The accepting server sends INFO. The dialling server answers with CONNECT and its own INFO. The texts of refusals
//! are those of nats-server.

use config::options::Gateway;
use protocol::error::{CONNECTED_TO_GATEWAY_PORT, CloseReason};
use protocol::info::{ConnectOptions, Info};

use crate::bus::gateways::is_valid_name;

/// The `-ERR` text for a peer, and the reason for closing its connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refusal(pub(super) String, pub(super) CloseReason);

/// Checks an authenticated CONNECT, and returns the name of the peer's cluster.
pub(super) fn check_connect<'a>(own: &Gateway, connect: &'a ConnectOptions) -> Result<&'a str, Refusal> {
    let Some(cluster) = connect.gateway.as_deref().filter(|name| !name.is_empty()) else {
        return Err(Refusal(CONNECTED_TO_GATEWAY_PORT.to_owned(), CloseReason::IncorrectPort));
    };
    let is_known = !own.reject_unknown || own.remotes.iter().any(|remote| remote.name == cluster);
    if is_known && cluster != own.name && is_valid_name(cluster) {
        return Ok(cluster);
    }
    Err(Refusal(format!("Connection to gateway {:?} rejected", own.name), CloseReason::WrongGateway))
}

/// Checks the peer's first INFO. `expected` is the cluster that was dialled or that CONNECT named. `local_names` are
/// the names of this cluster's servers.
pub(super) fn check_info(
    own: &str,
    expected: &str,
    info: &Info,
    local_names: &[String],
) -> Result<(), Refusal> {
    let found = &info.gateway;
    if found.is_empty() {
        let text = format!("Attempt to connect to gateway {expected:?} using wrong port");
        return Err(Refusal(text, CloseReason::IncorrectPort));
    }
    if found != expected {
        let text =
            format!("Connection from {own:?} rejected, wanted to connect to {expected:?}, this is {found:?}");
        return Err(Refusal(text, CloseReason::WrongGateway));
    }
    if local_names.contains(&info.server_name) {
        let text = format!("Remote server has a duplicate name: {:?}", info.server_name);
        return Err(Refusal(text, CloseReason::DuplicateServerName));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn info_must_come_from_another_server_of_the_expected_cluster() {
        let check = |gateway: &str, server_name: &str| {
            let info = Info { gateway: gateway.into(), server_name: server_name.into(), ..Info::default() };
            check_info("east", "west", &info, &["east-0".to_owned()]).map_err(|refusal| refusal.1)
        };
        assert_eq!(check("west", "west-0"), Ok(()));
        assert_eq!(check("", "west-0"), Err(CloseReason::IncorrectPort));
        assert_eq!(check("north", "west-0"), Err(CloseReason::WrongGateway));
        assert_eq!(check("west", "east-0"), Err(CloseReason::DuplicateServerName));
    }
}
