//! A stream's identity, configuration and clock, which it shares with its consumers and sources.

use std::sync::Arc;

use api::jetstream::stream::StreamConfig;
use store::Timestamp;

use crate::clock::Clock;
use crate::outside::Outside;

/// The properties of a stream that never change.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The account that owns the stream.
    pub account: Arc<str>,
    /// Name within the account.
    pub name: Arc<str>,
    /// Raft group that replicates it. Never used again by another stream.
    pub group: u64,
    /// Domain of the server, if it has one.
    pub domain: Option<Arc<str>>,
    /// The time of creation.
    pub created: Timestamp,
    /// For a stream with sources from before cluster version 4: the version that its configuration had until then.
    pub early_config_version: Option<u64>,
}

impl Identity {
    /// Whether the sources of this version of the configuration may have run without logging where they began. Such a
    /// source may have copied messages although it has no position.
    pub(crate) fn predates_baselines(&self, config_version: u64) -> bool {
        self.early_config_version.is_some_and(|early| config_version <= early)
    }
}

/// The properties of a stream that its consumers and sources read.
#[derive(Debug, Clone)]
pub struct StreamFacts {
    /// The stream's identity.
    pub identity: Identity,
    /// The active configuration.
    pub config: Arc<StreamConfig>,
    /// The stream's Raft group has other members.
    pub replicated: bool,
    /// The next leadership continues that of a peer, although the group has no other members any more.
    pub(crate) inherits_consumers: bool,
    /// The driver has a record of the durable consumers, and restores those that the stream loses.
    pub(crate) has_durable_record: bool,
    /// The last sequence when this replica last became the leader.
    pub(crate) term_start: u64,
    pub(crate) clock: Clock,
}

impl StreamFacts {
    /// Facts of a stream without peers.
    pub fn new(identity: Identity, config: Arc<StreamConfig>) -> Self {
        Self {
            identity,
            config,
            replicated: false,
            inherits_consumers: false,
            has_durable_record: false,
            term_start: 0,
            clock: Clock::default(),
        }
    }

    /// The stream's current time: the server's, unless an earlier leader's clock was ahead of it.
    #[inline]
    pub fn now(&self, outside: &dyn Outside) -> Timestamp {
        self.clock.stream_time(outside.now())
    }

    /// The account that owns the stream.
    pub fn account(&self) -> &str {
        &self.identity.account
    }

    /// The stream's name.
    pub fn name(&self) -> &str {
        &self.identity.name
    }

    /// Domain of the server, if it has one.
    pub fn domain(&self) -> Option<&str> {
        self.identity.domain.as_deref()
    }

    /// The time of creation.
    pub fn created(&self) -> Timestamp {
        self.identity.created
    }
}
