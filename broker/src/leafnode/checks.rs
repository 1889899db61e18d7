//! The decisions of the handshake that depend only on the peer's documents.

use std::time::Duration;

use protocol::error::{self, CloseReason, quote};
use protocol::info::{ConnectOptions, Info, LeafConnect};

pub(super) use crate::auth::printable;

/// The pause before dialling again after a loop or a conflict of cluster names, as in nats-server.
pub(super) const MISCONFIGURED_DELAY: Duration = Duration::from_secs(30);
/// The pause after the hub has refused this server's version.
const VERSION_DELAY: Duration = Duration::from_secs(5);
/// The longest cluster name. It is repeated in each message that the hub routes.
const CLUSTER_NAME_BYTES_MAX: usize = 256;

const SAME_CLUSTER: &str = "remote leafnode has same cluster name";
const VERSION_REJECTED: &str = "connection rejected since minimum version required is";
const LOOP: &str = "Loop detected";

/// The `-ERR` text and close reason of a refused peer.
pub(super) type Rejection = (String, CloseReason);

/// Recognizes clients and gateways that have dialled the leafnode port.
pub(super) fn check_kind(connect: &ConnectOptions) -> Result<(), Rejection> {
    if connect.lang.as_deref().is_some_and(|lang| !lang.is_empty()) {
        return Err((error::CONNECTED_TO_LEAFNODE_PORT.to_owned(), CloseReason::IncorrectPort));
    }
    let Some(gateway) = connect.gateway.as_deref().filter(|name| !name.is_empty()) else { return Ok(()) };
    let text =
        format!("Rejecting connection from gateway {} on the leafnode port", quote(gateway.as_bytes()));
    Err((text, CloseReason::WrongGateway))
}

/// Checks the CONNECT of an authenticated leafnode.
pub(super) fn check_connect(
    connect: &LeafConnect,
    own_cluster: &str,
    min_version: Option<[u32; 3]>,
) -> Result<(), Rejection> {
    check_cluster_name(&connect.cluster)?;
    if !own_cluster.is_empty() && connect.cluster == own_cluster {
        return Err((SAME_CLUSTER.to_owned(), CloseReason::ClusterNamesIdentical));
    }
    match min_version.filter(|min| version(&connect.version) < Some(*min)) {
        Some([major, minor, patch]) => Err((
            format!("{VERSION_REJECTED} \"{major}.{minor}.{patch}\""),
            CloseReason::MinimumVersionRequired,
        )),
        None => Ok(()),
    }
}

/// Whether a first INFO comes from a leafnode listener, and not from a client, route or gateway port.
pub(super) fn is_leafnode_port(info: &Info) -> bool {
    info.client_id != 0 && (info.info_on_connect || !info.leafnode_urls.is_empty())
}

/// The peer's cluster name becomes a token of route protocol lines, where `_` means "no cluster".
pub(super) fn check_cluster_name(name: &str) -> Result<(), Rejection> {
    let problem = if name.bytes().any(|byte| byte <= b' ' || byte == 0x7f) {
        "cluster name cannot contain spaces".to_owned()
    } else if name == "_" {
        "cluster name is reserved".to_owned()
    } else if name.len() > CLUSTER_NAME_BYTES_MAX {
        format!("cluster name is longer than {CLUSTER_NAME_BYTES_MAX} bytes")
    } else {
        return Ok(());
    };
    Err((problem, CloseReason::ProtocolViolation))
}

/// The error for a link on which this server's own loop detection subject has come back.
pub(super) fn loop_error(account: &str) -> String {
    let (account, seconds) = (quote(account.as_bytes()), MISCONFIGURED_DELAY.as_secs());
    format!("{LOOP} for leafnode account={account}. Delaying attempt to reconnect for {seconds}s")
}

/// The pause before dialling again after an `-ERR` that a retry cannot fix.
pub(super) fn delay_after(error: &str) -> Option<Duration> {
    let text = error.trim_start_matches(['\'', ' ']);
    [(LOOP, MISCONFIGURED_DELAY), (SAME_CLUSTER, MISCONFIGURED_DELAY), (VERSION_REJECTED, VERSION_DELAY)]
        .into_iter()
        .find_map(|(start, delay)| text.starts_with(start).then_some(delay))
}

/// Major, minor and patch of a version such as `v2.11.0-RC.1`.
fn version(text: &str) -> Option<[u32; 3]> {
    let mut parts = text.trim_start_matches('v').split(['.', '-', '+']).map(|part| part.parse().ok());
    Some([parts.next()??, parts.next()??, parts.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_number() {
        for (version, is_accepted) in [
            ("2.10.0", true),
            ("v2.10.1-RC.1", true),
            ("3.0.0", true),
            ("2.9.25", false),
            ("2.10", false),
            ("", false),
        ] {
            let connect = LeafConnect { version: version.to_owned(), ..LeafConnect::default() };
            assert_eq!(check_connect(&connect, "", Some([2, 10, 0])).is_ok(), is_accepted, "{version}");
        }
    }

    #[test]
    fn a_cluster_name_must_be_one_token() {
        for name in ["a b", "a\tb", "a\r\nRMSG", "_", &"x".repeat(257)] {
            assert!(check_cluster_name(name).is_err(), "{name:?}");
        }
        assert_eq!(check_cluster_name("edge_1"), Ok(()));
    }

    #[test]
    fn only_errors_of_the_configuration_delay_the_next_attempt() {
        assert_eq!(delay_after(&format!("'{}'", loop_error("A"))), Some(MISCONFIGURED_DELAY));
        assert_eq!(delay_after(&format!("'{VERSION_REJECTED} \"2.99.0\"'")), Some(VERSION_DELAY));
        assert_eq!(delay_after("'Permissions Violation for Publish to \"Loop detected\"'"), None);
    }
}
