//! The one grammar for the times in flags.

use api::Time;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::time_zone;

/// The longest form of a local time. The seconds, or the whole time of day, can be left out.
const LOCAL_FORM: &str = "0000-00-00 00:00:00";
const FORMS: &str = "use a time such as 2026-12-26T14:03:00Z, a local time such as '2026-12-26 14:03', or an age such as 2h or 1d";

pub(crate) fn now() -> Time {
    Time::from_unix_nanos(jiff::Timestamp::now().as_nanosecond())
}

/// Reads an RFC 3339 time, a local date with an optional time of day, or an age.
pub(crate) fn parse(text: &str) -> Result<Time, &'static str> {
    parse_at(text, now(), &time_zone::local()).ok_or(FORMS)
}

fn parse_at(text: &str, now: Time, zone: &TimeZone) -> Option<Time> {
    if let Ok(age) = config::parse_long_duration(text) {
        return Some(Time::from_unix_nanos(now.unix_nanos() - age.as_nanos().cast_signed()));
    }
    // `DateTime` reads more forms than these, and would ignore an offset.
    let form = text.replace(|own: char| own.is_ascii_digit(), "0").replace('T', " ");
    if !matches!(form.len(), 10 | 16 | 19) || !LOCAL_FORM.starts_with(&form) {
        return text.parse().ok();
    }
    let time = zone.to_timestamp(text.parse::<DateTime>().ok()?).ok()?;
    Some(Time::from_unix_nanos(time.as_nanosecond()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_absolute_local_or_an_age() {
        let (now, zone) = ("2027-01-04T12:00:00Z".parse().unwrap(), TimeZone::get("Europe/Berlin").unwrap());
        for (text, expected) in [
            ("2027-01-03T15:00:00-02:00", "2027-01-03T17:00:00Z"),
            ("2027-01-03 15:00:05", "2027-01-03T14:00:05Z"),
            ("2027-01-03T15:00", "2027-01-03T14:00:00Z"),
            ("2026-07-03 15:00", "2026-07-03T13:00:00Z"),
            // The clocks go back, so this time occurs twice.
            ("2026-10-25 02:30", "2026-10-25T00:30:00Z"),
            ("2027-01-03", "2027-01-02T23:00:00Z"),
            ("2h", "2027-01-04T10:00:00Z"),
            ("1d", "2027-01-03T12:00:00Z"),
        ] {
            assert_eq!(parse_at(text, now, &zone), expected.parse().ok(), "{text}");
        }
        for text in
            ["", "-2h", "1798524000", "20270103", "27-01-03", "2027-02-30", "2027-01-03 15:00+05", "15:00"]
        {
            assert_eq!(parse_at(text, now, &zone), None, "{text}");
        }
    }
}
