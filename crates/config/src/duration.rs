//! Reads durations in Go's syntax: `300ms`, `1.5h`, `1h30m`.

use std::time::Duration;

use api::duration::ParseError;

/// Reads a duration, with its sign.
pub(crate) fn parse(text: &str) -> Result<(bool, Duration), String> {
    let nanos = api::duration::parse(text, &[]).map_err(|error| match error {
        ParseError::Invalid => format!("time: invalid duration {text:?}"),
        ParseError::MissingUnit => format!("time: missing unit in duration {text:?}"),
        ParseError::UnknownUnit(unit) => format!("time: unknown unit {unit:?} in duration {text:?}"),
    })?;
    Ok((nanos < 0, Duration::from_nanos(nanos.unsigned_abs())))
}

/// Reads a duration that is not negative and may have days: `7d`, `1d12h`.
pub fn parse_long_duration(text: &str) -> Result<Duration, String> {
    let nanos = api::duration::parse(text, &api::duration::DAYS).ok();
    let nanos = nanos.and_then(|nanos| u64::try_from(nanos).ok());
    nanos
        .map(Duration::from_nanos)
        .ok_or_else(|| format!("{text:?} is not a duration such as 90s, 12h or 7d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_reads_them() {
        for (text, nanos) in [
            ("0", 0_i64),
            ("300ms", 300_000_000),
            ("1.5h", 5_400_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("-5s", -5_000_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("2us3ns", 2_003),
            ("1µs", 1_000),
            ("0.0000000001s", 0),
        ] {
            let (is_negative, duration) = parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(
                (is_negative, duration),
                (nanos < 0, Duration::from_nanos(nanos.unsigned_abs())),
                "{text}"
            );
        }
    }

    #[test]
    fn what_go_refuses_is_refused_with_its_text() {
        for (text, expected) in [
            ("x", "time: invalid duration \"x\""),
            ("", "time: invalid duration \"\""),
            ("-", "time: invalid duration \"-\""),
            ("5", "time: missing unit in duration \"5\""),
            ("1x", "time: unknown unit \"x\" in duration \"1x\""),
            ("1.2.3s", "time: invalid duration \"1.2.3s\""),
            ("99999999999h", "time: invalid duration \"99999999999h\""),
            ("9999999999999999999999s", "time: invalid duration \"9999999999999999999999s\""),
        ] {
            assert_eq!(parse(text), Err(expected.into()));
        }
    }

    #[test]
    fn durations_are_written_as_go_writes_them() {
        for (text, expected) in [
            ("0", "0s"),
            ("120s", "2m0s"),
            ("1.5s", "1.5s"),
            ("300ms", "300ms"),
            ("1500us", "1.5ms"),
            ("1500ns", "1.5µs"),
            ("7ns", "7ns"),
            ("3600s", "1h0m0s"),
            ("61.25s", "1m1.25s"),
        ] {
            let (_, duration) = parse(text).unwrap();
            assert_eq!(api::duration::short_text(duration), expected);
        }
    }
}
