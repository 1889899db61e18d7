//! Limits at certain times: when a schedule begins, and whether it is in force. Pure.

use croner::parser::{CronParser, Seconds, Year};
use croner::{CronPattern, Weekday};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, ToSpan, ZonedDateTime};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use super::error::SpecError;
use crate::common::Duration;

/// A schedule may last this long; one that is in force is looked for among as many days.
const DAYS_MAX: i64 = 31;

/// Replica limits for a recurring period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.minReplicas) || has(self.maxReplicas)")
    .message("a schedule must set minReplicas, maxReplicas or both"))]
pub struct Schedule {
    /// Start of the period, as a five-field cron expression such as `0 8 * * MON-FRI`, or a macro such as
    /// `@daily`.
    #[schemars(length(min = 6, max = 256))]
    pub cron: String,
    /// Length of the period, at most 31 days.
    pub duration: Duration,
    /// IANA time zone, such as `Europe/Berlin`. Defaults to UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// Minimum number of replicas during the period, even without work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub min_replicas: Option<i32>,
    /// Maximum number of replicas during the period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 10_000))]
    pub max_replicas: Option<i32>,
}

impl Schedule {
    /// The time zone.
    ///
    /// # Errors
    /// When there is none of this name.
    pub fn zone(&self) -> Result<TimeZone, SpecError> {
        match self.time_zone.as_deref() {
            None | Some("UTC") => Ok(TimeZone::UTC),
            Some(zone) => TimeZone::get(zone).map_err(|_| SpecError::Zone { zone: zone.to_owned() }),
        }
    }

    /// Whether it is in force. One that cannot be read never is.
    #[must_use]
    pub fn is_in_force(&self, now: k8s_openapi::jiff::Timestamp) -> bool {
        // k8s-openapi has an older version of jiff.
        let now = Timestamp::from_nanosecond(now.as_nanosecond());
        let (Ok(cron), Ok(zone), Ok(duration), Ok(now)) =
            (Cron::parse(&self.cron), self.zone(), self.duration.parse(), now)
        else {
            return false;
        };
        let longest = SignedDuration::from_hours(24 * DAYS_MAX);
        let duration = SignedDuration::try_from(duration).map_or(longest, |duration| duration.min(longest));
        let now = now.to_zoned_datetime(zone);
        let mut day = now.date();
        for _ in 0..=DAYS_MAX {
            if cron.is_on(day) && cron.times_on(day, &now).any(|start| covers(&start, duration, &now)) {
                return true;
            }
            match day.checked_sub(1.day()) {
                Ok(before) => day = before,
                Err(_) => return false,
            }
        }
        false
    }
}

fn covers(start: &ZonedDateTime, duration: SignedDuration, now: &ZonedDateTime) -> bool {
    let since = now.timestamp().duration_since(start.timestamp());
    !since.is_negative() && since < duration
}

/// A parsed cron expression.
#[derive(Clone, Debug)]
pub struct Cron(CronPattern);

impl Cron {
    /// Parses five fields, or a macro such as `@daily`.
    ///
    /// # Errors
    /// The parser's message.
    pub fn parse(text: &str) -> Result<Self, String> {
        // As in Vixie cron, a day field that starts with `*`, such as `*/2`, narrows the other day field.
        let narrows = text.split_ascii_whitespace().skip(2).step_by(2).any(|field| field.starts_with('*'));
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .sloppy_ranges(true)
            .dom_and_dow(narrows);
        parser.build().parse(text).map(|cron| Self(cron.pattern)).map_err(|error| error.to_string())
    }

    fn is_on(&self, date: Date) -> bool {
        let weekday = Weekday::from_days_from_sunday(unsigned(date.weekday().to_sunday_zero_offset()));
        let (month, day) = (unsigned(date.month()), unsigned(date.day()));
        self.0.month_match(month).unwrap_or(false)
            && self.0.day_match(date.year().into(), month, day, weekday).unwrap_or(false)
    }

    /// The start times on a day, in the time zone of `like`. A time skipped by daylight saving moves forward.
    fn times_on<'a>(
        &'a self,
        date: Date,
        like: &'a ZonedDateTime,
    ) -> impl Iterator<Item = ZonedDateTime> + 'a {
        (0..24)
            .filter(|hour| self.0.hour_match(unsigned(*hour)).unwrap_or(false))
            .flat_map(|hour| (0..60).map(move |minute| (hour, minute)))
            .filter(|(_, minute)| self.0.minute_match(unsigned(*minute)).unwrap_or(false))
            .filter_map(move |(hour, minute)| {
                date.at(hour, minute, 0, 0).to_zoned_datetime(like.time_zone().clone()).ok()
            })
    }
}

fn unsigned(number: i8) -> u32 {
    number.unsigned_abs().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_force(cron: &str, duration: &str, zone: Option<&str>, now: &str) -> bool {
        let schedule = Schedule {
            cron: cron.to_owned(),
            duration: Duration(duration.to_owned()),
            time_zone: zone.map(str::to_owned),
            min_replicas: Some(1),
            max_replicas: None,
        };
        assert!(Cron::parse(cron).is_ok(), "{cron}");
        schedule.is_in_force(now.parse().unwrap())
    }

    #[test]
    fn a_schedule_lasts_from_its_beginning_to_its_end() {
        // 2026-12-02 is a Wednesday.
        let work = |now| in_force("0 8 * * 1-5", "10h", None, now);
        assert!(!work("2026-12-02T07:59:59Z"));
        assert!(work("2026-12-02T08:00:00Z"));
        assert!(work("2026-12-02T17:59:59Z"));
        assert!(!work("2026-12-02T18:00:00Z"));
        assert!(!work("2026-12-05T12:00:00Z"), "a Saturday");
        assert!(in_force("0 22 * * *", "8h", None, "2026-12-02T05:00:00Z"), "over midnight");
        assert!(in_force("0 0 1 * *", "72h", None, "2026-12-03T23:00:00Z"), "over days");
    }

    #[test]
    fn clocks_of_other_places_are_followed() {
        let night = |now| in_force("30 1 * * *", "1h", Some("Europe/Berlin"), now);
        assert!(night("2026-12-02T00:30:00Z"), "an hour ahead in winter");
        assert!(!night("2026-12-02T01:30:00Z"));
        assert!(night("2026-07-01T23:30:00Z"), "two in summer");
    }

    #[test]
    fn fields_have_lists_ranges_and_steps() {
        let minutes = |field: &str| -> Vec<u32> {
            let cron = Cron::parse(&format!("{field} * * * *")).unwrap();
            (0..60).filter(|minute| cron.0.minute_match(*minute).unwrap()).collect()
        };
        assert_eq!(minutes("*/15"), [0, 15, 30, 45]);
        assert_eq!(minutes("1,3-5,3"), [1, 3, 4, 5]);
        assert_eq!(minutes("50/5"), [50, 55]);
        assert_eq!(minutes("*/60"), [0]);
        assert!(in_force("0 0 * DEC MON-FRI", "1h", None, "2026-12-04T00:30:00Z"));
        assert!(!in_force("0 0 * * MON-FRI", "1h", None, "2026-12-05T00:30:00Z"));
        assert!(in_force("@daily", "1h", None, "2026-12-05T00:30:00Z"));
        assert!(in_force("0 0 * * 5-7", "1h", None, "2026-12-06T00:30:00Z"));
        assert!(!in_force("0 0 */2 * 5", "1h", None, "2026-12-04T00:30:00Z"), "odd days that are Fridays");
        assert!(in_force("0 0 * * 7", "1h", None, "2026-12-06T00:30:00Z"), "Sunday has two numbers");
        assert!(in_force("0 0 13 * 5", "1h", None, "2026-12-04T00:30:00Z"), "either day");
        for wrong in [
            "",
            "* * * *",
            "60 * * * *",
            "* 24 * * *",
            "5-1 * * * *",
            "*/0 * * * *",
            "a * * * *",
            "* * 0 * *",
        ] {
            assert!(Cron::parse(wrong).is_err(), "{wrong}");
        }
    }
}
