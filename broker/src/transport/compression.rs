//! Negotiation of compression between servers, compatible with nats-server.
//!
//! Each server announces its configured mode in INFO. If either asks for compression and neither refuses, both
//! directions carry an S2 stream. Each side chooses its own level and may change it at any time.

use std::time::Duration;

use codec::s2::Effort;
use config::options::Compression;

/// The levels in the order of `rtt_thresholds`.
const LEVELS: [Compression; 4] =
    [Compression::S2Uncompressed, Compression::S2Fast, Compression::S2Better, Compression::S2Best];

/// The name of a mode in INFO and monitoring.
pub const fn mode_name(mode: Compression) -> &'static str {
    match mode {
        Compression::NotSupported => "not supported",
        Compression::Off => "off",
        Compression::Accept => "accept",
        Compression::S2Uncompressed => "s2_uncompressed",
        Compression::S2Fast => "s2_fast",
        Compression::S2Better => "s2_better",
        Compression::S2Best => "s2_best",
        Compression::S2Auto => "s2_auto",
    }
}

/// The mode of a connection, given the mode in the peer's INFO. `None` if that is unknown.
pub fn negotiate(
    own: Compression,
    thresholds: &[Duration],
    peer: &str,
    rtt: Duration,
) -> Option<Compression> {
    use Compression::{Accept, NotSupported, Off, S2Auto, S2Fast};
    let mut modes = LEVELS.into_iter().chain([NotSupported, Off, Accept, S2Auto]);
    let peer = if peer.is_empty() { Some(NotSupported) } else { modes.find(|mode| mode_name(*mode) == peer) };
    Some(match (own, peer) {
        (NotSupported, _) | (_, Some(NotSupported)) => NotSupported,
        (Off, _) | (_, Some(Off)) | (Accept, Some(Accept)) => Off,
        (_, None) => return None,
        (Accept, Some(S2Auto)) => S2Fast,
        (Accept, Some(level)) => level,
        (S2Auto, _) => level_for(rtt, thresholds),
        (level, _) => level,
    })
}

/// The mode for INFO once compression is negotiated. The level that `s2_auto` chose is not announced.
pub fn announced(own: Compression, level: Compression) -> Compression {
    if own == Compression::S2Auto { own } else { level }
}

/// The encoder's setting for a level. `None` for modes that are not a level.
pub const fn effort(mode: Compression) -> Option<Effort> {
    match mode {
        Compression::S2Uncompressed => Some(Effort::None),
        Compression::S2Fast => Some(Effort::Fast),
        Compression::S2Better => Some(Effort::Better),
        Compression::S2Best => Some(Effort::Best),
        Compression::NotSupported | Compression::Off | Compression::Accept | Compression::S2Auto => None,
    }
}

/// The first level whose threshold covers `rtt`. Beyond the thresholds it is the last level that has one, or the
/// best if there are at least three.
pub fn level_for(rtt: Duration, thresholds: &[Duration]) -> Compression {
    let beyond = if thresholds.len() >= 3 { 3 } else { thresholds.len().saturating_sub(1) };
    LEVELS
        [thresholds.iter().position(|threshold| !threshold.is_zero() && rtt <= *threshold).unwrap_or(beyond)]
}

/// The level that a connection should use now, given its configured mode. `None` if it keeps `current`.
pub fn adjusted(
    current: Compression,
    own: Compression,
    thresholds: &[Duration],
    rtt: Option<Duration>,
) -> Option<(Compression, Effort)> {
    let wanted = rtt.filter(|_| own == Compression::S2Auto).map_or(own, |rtt| level_for(rtt, thresholds));
    effort(current).filter(|_| wanted != current).and_then(|_| effort(wanted)).map(|effort| (wanted, effort))
}

/// Whether a reload from mode `old` to `new` may make a connection start or stop compressing.
pub fn must_reconnect(current: Compression, old: Compression, new: Compression) -> bool {
    use Compression::{Accept, NotSupported, Off};
    match (current, new) {
        _ if new == old || new == current => false,
        (NotSupported, _) => old == NotSupported,
        (Off, _) | (_, NotSupported | Off | Accept) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_round_trip_time() {
        for (thresholds, expected) in [
            (&[10, 50, 100][..], [0, 0, 1, 2, 3]),
            (&[10], [0, 0, 0, 0, 0]),
            (&[10, 50], [0, 0, 1, 1, 1]),
            (&[0, 0, 20], [2, 2, 2, 3, 3]),
            (&[10, 0, 0, 50], [0, 0, 3, 3, 3]),
        ] {
            let thresholds: Vec<_> = thresholds.iter().copied().map(Duration::from_millis).collect();
            let found = [0, 10, 11, 100, 101].map(|rtt| level_for(Duration::from_millis(rtt), &thresholds));
            assert_eq!(found, expected.map(|index| LEVELS[index]), "{thresholds:?}");
        }
    }
}
