//! Points in time on the wire: RFC 3339 with up to nine fraction digits, trailing zeros cut.

use std::fmt;
use std::str::FromStr;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// A civil time, because jiff's `Timestamp` ends before the last day of year 9999.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A point in time, in nanoseconds since 1970. The default is [`Time::ZERO`], which documents use for "never".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Time(i128);

/// The text is not a point in time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid time {text:?}: {reason}")]
pub struct ParseTimeError {
    text: String,
    reason: &'static str,
}

impl Time {
    /// The first instant of year 1.
    pub const ZERO: Self = Self(-62_135_596_800 * NANOS_PER_SECOND);

    /// The last nanosecond of year 9999, beyond which the text form has no digits.
    const LAST: Self = Self(253_402_300_800 * NANOS_PER_SECOND - 1);

    /// A time from nanoseconds since 1970, held between years 1 and 9999.
    pub fn from_unix_nanos(nanos: i128) -> Self {
        Self(nanos.clamp(Self::ZERO.0, Self::LAST.0))
    }

    /// Nanoseconds since 1970.
    pub fn unix_nanos(self) -> i128 {
        self.0
    }

    /// Whether this is the zero time.
    pub fn is_zero(&self) -> bool {
        *self == Self::ZERO
    }

    /// Time passed since `earlier`, zero if it lies ahead.
    pub fn saturating_since(self, earlier: Self) -> std::time::Duration {
        let nanos = (self.0 - earlier.0).max(0);
        std::time::Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

impl Default for Time {
    fn default() -> Self {
        Self::ZERO
    }
}

impl fmt::Debug for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Z", EPOCH.saturating_add(SignedDuration::from_nanos_i128(self.0)))
    }
}

impl FromStr for Time {
    type Err = ParseTimeError;

    fn from_str(text: &str) -> Result<Self, ParseTimeError> {
        parse(text).map_err(|reason| ParseTimeError { text: text.chars().take(64).collect(), reason })
    }
}

impl Serialize for Time {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map_or(Ok(Self::ZERO), |text| text.parse().map_err(serde::de::Error::custom))
    }
}

/// Reads the forms that nats-server accepts. jiff checks the calendar, but its own syntax is both wider (no seconds,
/// leap seconds, named zones) and narrower (an hour of one digit, a tenth digit of the fraction).
fn parse(text: &str) -> Result<Time, &'static str> {
    const FORM: &str = "expected RFC 3339, such as 2030-01-31T23:59:00Z";
    let (date, rest) = text.split_once(['T', 't']).ok_or(FORM)?;
    let (clock, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-']).ok_or(FORM)?);
    let (clock, fraction) = clock.split_once(['.', ',']).unwrap_or((clock, "0"));
    let is_valid = has_shape(date, &["0000-00-00"])
        && has_shape(clock, &["00:00:00", "0:00:00"])
        && has_shape(zone, &["Z", "z", "+00:00", "-00:00"])
        && !fraction.is_empty()
        && fraction.bytes().all(|byte| byte.is_ascii_digit());
    if !is_valid {
        return Err(FORM);
    }
    if zone.len() > 1 && (&zone[1..3] > "23" || &zone[4..] > "59") {
        return Err("the zone must be between -23:59 and +23:59");
    }
    let text = format!("{date}T{clock:0>8}.{fraction:.9}{zone}");
    let pieces =
        Pieces::parse(&text).ok().filter(|pieces| pieces.date().year() > 0 && !clock.ends_with("60"));
    let pieces = pieces.ok_or("no such day or time of day")?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or_default()).duration_since(EPOCH);
    let offset = pieces.to_numeric_offset().unwrap_or(Offset::UTC).duration_since(Offset::UTC);
    Ok(Time::from_unix_nanos((local - offset).as_nanos()))
}

/// Whether the text equals one of the shapes, in which 0 stands for any digit.
fn has_shape(text: &str, shapes: &[&str]) -> bool {
    let shape = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shapes.iter().any(|wanted| shape.clone().eq(wanted.bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(nanos: i128) -> String {
        Time::from_unix_nanos(nanos).to_string()
    }

    #[test]
    fn fraction_has_no_trailing_zeros() {
        assert_eq!(text(0), "1970-01-01T00:00:00Z");
        assert_eq!(text(1), "1970-01-01T00:00:00.000000001Z");
        assert_eq!(text(120_000_000), "1970-01-01T00:00:00.12Z");
        assert_eq!(text(1_796_193_861_293_441_594), "2026-12-02T06:44:21.293441594Z");
    }

    #[test]
    fn zero_time_is_the_first_instant_of_year_one() {
        assert_eq!(Time::default().to_string(), "0001-01-01T00:00:00Z");
        assert_eq!("0001-01-01T00:00:00Z".parse(), Ok(Time::ZERO));
        assert!(Time::ZERO.is_zero());
        assert!(!Time::from_unix_nanos(0).is_zero());
    }

    #[test]
    fn leap_days_and_ends_of_years_are_named_right() {
        for day in
            ["2000-02-29", "2024-02-29", "1999-12-31", "2100-02-28", "2100-03-01", "1969-12-31", "9999-12-31"]
        {
            let text = format!("{day}T23:59:59.999999999Z");
            assert_eq!(text.parse::<Time>().unwrap().to_string(), text);
        }
        assert!("2100-02-29T00:00:00Z".parse::<Time>().is_err());
    }

    #[test]
    fn every_day_of_four_centuries_survives_a_round_trip() {
        let day_nanos = 86_400 * NANOS_PER_SECOND;
        let mut previous = String::new();
        for day in 0..146_097 {
            let time = Time::from_unix_nanos(i128::from(day) * day_nanos);
            let text = time.to_string();
            assert_eq!(text.parse(), Ok(time));
            assert!(text > previous, "{text} after {previous}");
            previous = text;
        }
    }

    #[test]
    fn zones_are_brought_to_utc() {
        let utc: Time = "2026-12-02T06:44:21.5Z".parse().unwrap();
        assert_eq!("2026-12-02T08:44:21.5+02:00".parse(), Ok(utc));
        assert_eq!("2026-12-01T23:14:21.500-07:30".parse(), Ok(utc));
    }

    #[test]
    fn unusual_forms_of_nats_server_are_read() {
        let time: Time = "2026-12-02T06:04:21.123456789Z".parse().unwrap();
        assert_eq!("2026-12-02t6:04:21,1234567899z".parse(), Ok(time));
    }

    #[test]
    fn a_zone_out_of_range_is_named() {
        for zone in ["+24:00", "-24:00", "+00:60", "+99:00"] {
            let error = format!("2026-01-01T00:00:00{zone}").parse::<Time>().unwrap_err().to_string();
            assert!(error.ends_with("the zone must be between -23:59 and +23:59"), "{error}");
        }
        assert_eq!("2026-01-01T23:59:00+23:59".parse::<Time>(), "2026-01-01T00:00:00Z".parse());
    }

    #[test]
    fn times_outside_the_text_form_are_held_at_its_ends() {
        assert_eq!(text(i128::MIN), "0001-01-01T00:00:00Z");
        assert_eq!(text(i128::MAX), "9999-12-31T23:59:59.999999999Z");
    }

    #[test]
    fn broken_texts_are_refused() {
        for text in [
            "",
            "2026",
            "2026-13-01T00:00:00Z",
            "2026-01-00T00:00:00Z",
            "2026-01-01 00:00:00Z",
            "2026-01-01T24:00:00Z",
            "2026-01-01T00:00:00",
            "2026-01-01T00:00:00.Z",
            "2026-01-01T00:00:00Zx",
            "2026-01-01T00:00:00+1:00",
            "0000-01-01T00:00:00Z",
            "2026-06-30T23:59:60Z",
            "2026-01-01T00:00Z",
            "2026-01-01T00:00:00+01",
            "2026-01-01T00:00:00Z[UTC]",
        ] {
            assert!(text.parse::<Time>().is_err(), "{text}");
        }
    }
}
