//! Words the key rule that would help against a problem.

use api::jetstream::consumer::KeyRule;

/// The rule that gives one key this setting, quoted.
pub(super) fn suggest(key: &str, setting: &str) -> String {
    if KeyRule::is_valid_pattern(key) && !subject::has_wildcard(key.as_bytes()) {
        format!("the key rule {:?}", format!("{key} {setting}"))
    } else {
        format!("a key rule with {setting}")
    }
}
