//! What bounds a connection, and the times of lame duck mode.

use std::time::Duration;

use api::duration::short_text;

use crate::declaration::options;
use crate::field::{Field, Report, SIZE_MAX};

const LAME_DUCK_DURATION_MIN: Duration = Duration::from_secs(30);

/// What happens to a connection whose write deadline passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum WriteTimeout {
    /// `default`: close a client, retry on a link between servers.
    #[default]
    Default,
    /// `close`.
    Close,
    /// `retry`.
    Retry,
}

impl Field<'_> {
    pub(crate) fn write_timeout(&self, report: &mut Report) -> Option<WriteTimeout> {
        let policy = match self.text(report)?.to_ascii_lowercase().as_str() {
            "default" | "" => Some(WriteTimeout::Default),
            "close" => Some(WriteTimeout::Close),
            "retry" => Some(WriteTimeout::Retry),
            _ => None,
        };
        if policy.is_none() {
            report.error(&self.value.position, "write_timeout must be 'default', 'close' or 'retry'");
        }
        policy
    }
}

options! {
    /// Limits of client connections.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Limits in Top {
        /// Longest protocol line, for new connections.
        key ["max_control_line"], HOT, ["size", "4096"]
            => max_control_line: u32 = 4096, read: Field::nonzero, reported: "MaxControlLine";
        /// Longest CONNECT of a client. With JWTs, an auth callout or OIDC, the default is at least 64 KiB, unless
        /// `max_control_line` is below 4096.
        key ["max_connect_line"], HOT, ["size", "`max_control_line`"]
            => max_connect_line: Option<u32>,
               read: |field, report| field.optional_count(SIZE_MAX, report), reported: "MaxConnectLine";
        /// Largest message; at most `max_pending`. -1 is as much as `max_pending` allows.
        key ["max_payload"], HOT, ["size", "1MB"]
            => max_payload: u32 = 1 << 20, read: Field::nonzero, reported: "MaxPayload";
        /// Bytes waiting for one connection before it is a slow consumer.
        key ["max_pending"], RESTART, ["size", "64MB"]
            => max_pending: u64 = 64 << 20, read: Field::bytes, reported: "MaxPending";
        /// Outbound buffer memory of all clients together. Above half of it publishers are slowed down; above
        /// it, clients that hold more than an equal share are closed as slow consumers. A Myelin extension.
        key ["max_pending_total"], HOT, ["size", "1/4 of the memory limit, else unlimited"]
            => max_pending_total: Option<u64>, read: Field::bytes, reported: "MaxPendingTotal";
        /// Maximum client connections; 0 refuses all.
        key ["max_connections", "max_conn"], HOT, ["integer", "65536"]
            => max_connections: u32 = 65536,
               read: |field, report| field.count(report).map(Option::unwrap_or_default), reported: "MaxConn";
        /// Maximum subscriptions per connection; 0 is unlimited.
        key ["max_subscriptions", "max_subs"], RESTART, ["integer", "0"]
            => max_subscriptions: Option<u32>, read: Field::count, reported: "MaxSubs";
        /// Maximum tokens in a subscription's subject; 0 is unlimited.
        key ["max_sub_tokens", "max_subscription_tokens"], RESTART, ["integer up to 255", "0"]
            => max_sub_tokens: Option<u8>, read: sub_tokens, reported: "MaxSubTokens";
        /// Bytes of a message in a trace line; 0 is all.
        key ["max_traced_msg_len"], HOT, ["integer", "0"]
            => max_traced_msg_len: Option<u32>,
               read: |field, report| field.optional_count(SIZE_MAX, report), reported: "MaxTracedMsgLen";
        /// Closed connections kept for monitoring.
        key ["max_closed_clients"], RESTART, ["integer", "10000"]
            => max_closed_clients: u32 = 10_000, read: Field::nonzero, reported: "MaxClosedClients";
        /// Time between PINGs.
        key ["ping_interval"], HOT, ["duration", "`\"2m\"`"]
            => ping_interval: Duration = Duration::from_secs(120),
               read: Field::nonzero_duration, reported: "PingInterval";
        /// Unanswered PINGs before a connection is stale.
        key ["ping_max"], HOT, ["integer", "2"]
            => ping_max: u32 = 2, read: Field::nonzero, reported: "MaxPingsOut";
        /// Timeout for one socket write.
        key ["write_deadline"], HOT, ["duration", "10s"]
            => write_deadline: Duration = Duration::from_secs(10),
               read: Field::nonzero_duration, reported: "WriteDeadline";
        /// Action when `write_deadline` is exceeded.
        key ["write_timeout"], RESTART, ["`default`, `close` or `retry`", "default"]
            => write_timeout: WriteTimeout, read: Field::write_timeout, reported: "WriteTimeout";
    }
}

options! {
    /// Lame duck mode. Its duration includes the grace period.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct LameDuck in Top {
        /// Time in which clients are closed in lame duck mode.
        key ["lame_duck_duration"], RESTART, ["duration from 30s", "2m"]
            => duration: Duration = Duration::from_secs(120),
               read: lame_duck_duration, reported: "LameDuckDuration";
        /// Time before the first client is closed.
        key ["lame_duck_grace_period"], RESTART, ["duration", "10s"]
            => grace_period: Duration = Duration::from_secs(10),
               read: grace_period, reported: "LameDuckGracePeriod";
        /// SIGTERM starts lame duck mode. A Myelin extension.
        key ["lame_duck_on_term"], HOT, ["boolean", "false"]
            => on_term: bool, read: Field::boolean, reported: "LameDuckOnTerm";
    }
}

fn sub_tokens(field: &Field<'_>, report: &mut Report) -> Option<u8> {
    u8::try_from(field.unsigned(u8::MAX.into(), report)?).ok().filter(|tokens| *tokens > 0)
}

fn lame_duck_duration(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    let duration = field.strict_duration(report)?;
    if duration < LAME_DUCK_DURATION_MIN {
        let shown = short_text(duration);
        report.error(
            &field.value.position,
            format!("invalid lame_duck_duration of {shown}, minimum is 30 seconds"),
        );
    }
    Some(duration)
}

fn grace_period(field: &Field<'_>, report: &mut Report) -> Option<Duration> {
    let (is_negative, duration) = field.signed_duration(report)?;
    if is_negative {
        report.error(&field.value.position, "invalid lame_duck_grace_period, needs to be positive");
    }
    (!is_negative).then_some(duration)
}

/// `rate_limit`: publishes per second on one server. At least one limit is set. A Myelin extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RateLimit {
    /// `messages` per second.
    pub messages: Option<std::num::NonZeroU64>,
    /// `bytes` of headers and payloads per second.
    pub bytes: Option<std::num::NonZeroU64>,
}
