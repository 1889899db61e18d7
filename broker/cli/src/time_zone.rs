//! The local time zone, from `TZ` or `/etc/localtime`.
//!
//! Zone names resolve in the bundled database, so `TZ` also works in an image without zone files.

use std::sync::LazyLock;

use jiff::tz::TimeZone;

/// The local zone, or UTC if it is unknown. It is read once.
pub fn local() -> TimeZone {
    static LOCAL: LazyLock<TimeZone> = LazyLock::new(|| {
        parse(std::env::var("TZ").as_deref().unwrap_or("/etc/localtime")).unwrap_or(TimeZone::UTC)
    });
    LOCAL.clone()
}

/// Accepts a zone name, a POSIX rule or the path of a TZif file.
fn parse(value: &str) -> Option<TimeZone> {
    let value = value.strip_prefix(':').unwrap_or(value);
    if value.starts_with('/') {
        return TimeZone::tzif(value, &std::fs::read(value).ok()?).ok();
    }
    TimeZone::get(value).or_else(|_| TimeZone::posix(value)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tz_is_a_name_or_a_rule() {
        let hours = |value| Some(parse(value)?.to_offset(jiff::Timestamp::UNIX_EPOCH).seconds() / 3600);
        assert_eq!(
            ["Asia/Tokyo", ":Asia/Tokyo", "XYZ5", "", "/absent"].map(hours),
            [Some(9), Some(9), Some(-5), None, None]
        );
    }
}
