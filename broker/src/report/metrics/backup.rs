//! Metrics of the continuous backup. Only servers that have one export them.

use api::duration::Nanos;
use engine::Engine;

use super::Exposition;

pub(super) fn show(text: &mut Exposition, engine: &Engine) {
    let Some(status) = engine.backup_status() else { return };
    let seconds = |duration: Nanos| duration.0 as f64 / 1e9;
    text.gauge(
        "myelin_backup_age_seconds",
        "Longest time for which a stream that this server leads may have had changes that are not in the bucket",
        seconds(status.age),
    );
    text.gauge("myelin_backup_interval_seconds", "Configured backup interval", seconds(status.interval));
    text.gauge("myelin_backup_streams", "Streams that this server backs up", status.streams as f64);
    for (name, help, value) in [
        ("uploaded_bytes", "Bytes stored in the backup bucket", status.uploaded_bytes),
        ("requests", "Requests to the backup bucket", status.requests),
        ("failed_requests", "Requests to the backup bucket that failed", status.failed_requests),
    ] {
        text.counter(&format!("myelin_backup_{name}_total"), help, value as f64);
    }
}
