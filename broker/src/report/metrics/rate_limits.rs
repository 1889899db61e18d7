//! Metrics of publish rate limits. The label `user` is empty for the limit of a whole account.

use super::Exposition;
use crate::bus::rate_limit::Usage;
use crate::report::Reporter;

/// Name, type, help text and value.
type Series = (&'static str, &'static str, &'static str, fn(&Usage) -> Option<f64>);

const SERIES: [Series; 5] = [
    ("messages_per_second", "gauge", "Configured message rate of the user or account", |usage| {
        usage.rate.messages.map(|rate| rate.get() as f64)
    }),
    ("bytes_per_second", "gauge", "Configured byte rate of the user or account", |usage| {
        usage.rate.bytes.map(|rate| rate.get() as f64)
    }),
    ("paused_connections", "gauge", "Connections that are waiting for the rate limit", |usage| {
        Some(usage.paused_connections as f64)
    }),
    ("delayed_messages_total", "counter", "Messages that had to wait for the rate limit", |usage| {
        Some(usage.delayed_messages as f64)
    }),
    (
        "paused_seconds_total",
        "counter",
        "Time that all connections have waited for the rate limit",
        |usage| Some(usage.paused.as_secs_f64()),
    ),
];

pub(super) fn show(text: &mut Exposition, reporter: &Reporter) {
    let limits = reporter.bus.rate_limits.usage();
    if limits.is_empty() {
        return;
    }
    for (name, kind, help, value) in SERIES {
        let family = format!("myelin_rate_limit_{name}");
        text.family(&family, kind, help);
        for usage in &limits {
            let labels =
                [("account", &*usage.scope.account), ("user", usage.scope.user.as_deref().unwrap_or(""))];
            if let Some(value) = value(usage) {
                text.sample(&family, &labels, value);
            }
        }
    }
}
