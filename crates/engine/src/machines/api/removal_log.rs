//! The server log's record of who has purged or deleted a stream or consumer.

use std::fmt;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::request::Purge;

use super::context::Ctx;

const MQTT_PREFIX: &str = "$MQTT_";
/// The streams whose clients purge subjects as part of their normal work, such as for each replaced object.
const BUCKET_PREFIXES: [&str; 3] = ["KV_", "OBJ_", MQTT_PREFIX];

pub(super) fn account_purged(ctx: &Ctx, account: &str) {
    log(ctx, "account", &[account], format_args!("was purged of all streams"));
}

pub(super) fn stream_deleted(ctx: &Ctx, stream: &str) {
    log(ctx, "stream", &[&ctx.request.account.name, stream], format_args!("was deleted"));
}

/// Whether a consumer's deletion is logged. Ephemeral consumers, and those of sources and MQTT sessions, come and go.
pub(super) fn covers_consumer(stream: &str, config: &ConsumerConfig) -> bool {
    !config.durable_name.is_empty() && !config.is_internal() && !stream.starts_with(MQTT_PREFIX)
}

pub(super) fn consumer_deleted(ctx: &Ctx, stream: &str, consumer: &str) {
    log(ctx, "consumer", &[&ctx.request.account.name, stream, consumer], format_args!("was deleted"));
}

pub(super) fn purged(ctx: &Ctx, stream: &str, Purge { filter, .. }: &Purge, count: u64) {
    let messages = if count == 1 { "message" } else { "messages" };
    if filter.is_empty() {
        log(
            ctx,
            "stream",
            &[&ctx.request.account.name, stream],
            format_args!("was purged of {count} {messages}"),
        );
    } else if !BUCKET_PREFIXES.iter().any(|prefix| stream.starts_with(prefix)) {
        log(
            ctx,
            "stream",
            &[&ctx.request.account.name, stream],
            format_args!("was purged of {count} {messages} on {filter:?}"),
        );
    }
}

fn log(ctx: &Ctx, kind: &str, names: &[&str], event: fmt::Arguments<'_>) {
    // Unlike an advisory, the log also names a user of the system account.
    let client = match ctx.request.connection {
        Some(connection) => ctx.shared.host.client(connection),
        None => ctx.request.itinerary.client.as_deref().cloned().unwrap_or_default(),
    };
    let requester = match (&*client.user, client.host.escape_debug()) {
        _ if client.host.is_empty() => "an unidentified client".to_owned(),
        ("", host) => format!("a client at {host}"),
        (user, host) => format!("user {user:?} at {host}"),
    };
    tracing::info!("JetStream {kind} '{}' {event} by {requester}", names.join(" > ").escape_debug());
}
