//! What sealing changes in a stream's configuration.

use super::{Discard, StreamConfig};
use crate::duration::Nanos;

/// Seals a validated configuration. The stream keeps its messages for ever and takes no more.
pub fn seal(config: &mut StreamConfig) {
    config.sealed = true;
    config.max_age = Nanos::ZERO;
    config.discard = Discard::New;
    config.deny_delete = true;
    config.deny_purge = true;
    config.allow_rollup_hdrs = false;
}

/// A configuration that is valid for a new stream, and that [`seal`] turns back into this one.
///
/// Sealing sets fields that validation refuses together with counters, schedules or delete markers.
pub fn unsealed(mut config: StreamConfig) -> StreamConfig {
    if std::mem::take(&mut config.sealed) {
        if config.allow_msg_counter || config.allow_msg_schedules {
            config.discard = Discard::Old;
        }
        if config.allow_msg_schedules || config.subject_delete_marker_ttl.0 > 0 {
            (config.allow_rollup_hdrs, config.deny_purge) = (true, false);
        }
    }
    config
}
