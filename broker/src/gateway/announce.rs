//! Announces this cluster's interest on an inbound connection.
//!
//! nats-server ignores plain `RS+` lines of an account that was not switched to interest-only mode, even though INFO
//! says `gateway_iom`. Each account is therefore switched before its first line.

use std::sync::Arc;

use super::info::{self, SWITCH_COMPLETE, SWITCH_START};
use crate::bus::Announce;
use crate::bus::gateways::{Connection, Mode};

/// The receiver of interest changes for one inbound connection.
#[derive(Debug)]
pub(super) struct Announcer {
    pub(super) own_cluster: String,
    pub(super) connection: Arc<Connection>,
}

impl Announcer {
    /// Buffers the switch of an account. Returns false if it was switched before.
    pub(super) fn switch(&self, account: &str) -> bool {
        let Connection { modes, link, .. } = &*self.connection;
        if modes.read().mode(account) == Mode::InterestOnly {
            return false;
        }
        // The lock is held while appending, so that no line of the account can precede its switch.
        let mut modes = modes.write();
        modes.complete_switch(account);
        let lines =
            [SWITCH_START, SWITCH_COMPLETE].map(|command| info::switch(&self.own_cluster, command, account));
        link.out.append(&lines.concat());
        true
    }
}

impl Announce for Announcer {
    fn interest(&self, account: &str, subject: &[u8], queue: Option<&[u8]>, count: u32) {
        if self.connection.blocks(subject) {
            return;
        }
        self.switch(account);
        self.connection.link.interest(account, subject, queue, count);
    }

    fn id(&self) -> u64 {
        self.connection.link.id
    }
}
