//! The next size of the StatefulSet. It grows at once, and shrinks one pod at a time. Pure.

use crate::live::server::Server;

/// The next size, and the pod that is being removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scale {
    /// Replicas to write now.
    pub replicas: i32,
    /// The server that is leaving, while there is one.
    pub leaving: Option<String>,
}

/// Decides the next size.
///
/// `current` is the StatefulSet's size, if it exists. Pods stop one at a time, so that their clients can reconnect to
/// the remaining servers.
#[must_use]
pub fn next(name: &str, wanted: i32, current: Option<i32>, servers: &[Server]) -> Scale {
    let Some(current) = current else {
        return Scale { replicas: wanted, leaving: None };
    };
    let leaving = servers.iter().filter(|server| server.ordinal >= wanted).map(|server| server.ordinal).max();
    let leaving_name = leaving.map(|ordinal| format!("{name}-{ordinal}"));
    // Hibernation stops all pods at once.
    if wanted == 0 || wanted >= current {
        return Scale { replicas: wanted, leaving: leaving_name };
    }
    let someone_on_the_way_out = servers.iter().any(|server| server.ordinal >= current || server.stopping);
    let replicas = if someone_on_the_way_out { current } else { current - 1 };
    Scale { replicas, leaving: leaving_name }
}

/// The number of servers that need routes: the desired ones, and those that are still running.
#[must_use]
pub fn known_servers(wanted: i32, current: Option<i32>, servers: &[Server]) -> i32 {
    let highest = servers.iter().map(|server| server.ordinal + 1).max().unwrap_or(0);
    // A hibernating cluster keeps the configuration that it will resume with.
    wanted.max(current.unwrap_or(0)).max(highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(ordinals: std::ops::Range<i32>) -> Vec<Server> {
        ordinals.map(|ordinal| Server { ordinal, pod: format!("c-{ordinal}"), ..Server::default() }).collect()
    }

    fn replicas(wanted: i32, current: Option<i32>, servers: &[Server]) -> i32 {
        next("c", wanted, current, servers).replicas
    }

    #[test]
    fn creates_and_grows_at_once() {
        assert_eq!(replicas(3, None, &[]), 3);
        assert_eq!(replicas(5, Some(3), &servers(0..3)), 5);
        assert_eq!(replicas(3, Some(3), &servers(0..3)), 3);
    }

    #[test]
    fn shrinks_one_at_a_time_and_waits_until_each_is_gone() {
        assert_eq!(replicas(3, Some(5), &servers(0..5)), 4);
        assert_eq!(replicas(3, Some(4), &servers(0..5)), 4);
        assert_eq!(replicas(3, Some(4), &servers(0..4)), 3);
        assert_eq!(next("c", 3, Some(3), &servers(0..4)).leaving.as_deref(), Some("c-3"));
        assert_eq!(next("c", 3, Some(3), &servers(0..3)).leaving, None);
    }

    #[test]
    fn a_change_of_mind_is_followed() {
        assert_eq!(replicas(5, Some(4), &servers(0..5)), 5);
    }

    #[test]
    fn sleeps_at_once() {
        assert_eq!(replicas(0, Some(3), &servers(0..3)), 0);
    }

    #[test]
    fn leaving_servers_stay_known_until_they_are_gone() {
        assert_eq!(known_servers(3, Some(4), &servers(0..5)), 5);
        assert_eq!(known_servers(3, Some(3), &servers(0..3)), 3);
        assert_eq!(known_servers(3, None, &[]), 3);
    }
}
