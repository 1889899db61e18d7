//! The room that is left in each limit at which publishes are refused.

use engine::Engine;

use super::Exposition;

const NAME: &str = "myelin_jetstream_headroom_ratio";

pub(super) fn show(text: &mut Exposition, engine: &Engine) {
    text.family(
        NAME,
        "gauge",
        "Free part of a limit, for the account's stream on this server that uses most of it",
    );
    for account in engine.directory().accounts() {
        for own in jetstream::headroom::largest(&account.limits.load()) {
            let labels =
                [("account", &*account.name), ("limit", own.limit.name()), ("stream_name", &*own.stream)];
            text.sample(NAME, &labels, (100 - own.percent) as f64 / 100.0);
        }
    }
}
