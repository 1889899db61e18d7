//! The claims of a user JWT that restrict where, when and how the user connects.

use std::net::IpAddr;

use config::options::ConnectionType;
use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use jwt::{TimeRange, UserAccess};

use super::attempt::Refusal;
use crate::base::time_zone;
use crate::transport::address::network_contains;

/// Checks `src`.
pub(super) fn check_source(access: &UserAccess, address: IpAddr) -> Result<(), Refusal> {
    let address = address.to_canonical();
    if access.src.is_empty() || access.src.iter().any(|network| network_contains(network, address)) {
        return Ok(());
    }
    Err(Refusal::token(format_args!("address {address} is outside the src networks of the user JWT")))
}

/// Checks `times`, and returns the Unix time at which the current period ends, if the user has periods.
pub(super) fn check_times(access: &UserAccess, now: i64) -> Result<Option<i64>, Refusal> {
    let zone = match access.times_location.as_str() {
        "" | "Local" => time_zone::local(),
        name => TimeZone::get(name)
            .map_err(|_| Refusal::token(format_args!("times_location {name:?} is not an IANA time zone")))?,
    };
    if access.times.is_empty() {
        return Ok(None);
    }
    let end = access.times.iter().filter_map(|range| period_end(range, &zone, now)).max();
    end.map(Some).ok_or_else(|| Refusal::token("the user JWT does not allow connections at this time of day"))
}

/// The end of the period, if `now` is within it.
fn period_end(range: &TimeRange, zone: &TimeZone, now: i64) -> Option<i64> {
    let time = |seconds| Time::midnight().wrapping_add(jiff::SignedDuration::from_secs(i64::from(seconds)));
    let (start, end) = range.seconds().map(|(start, end)| (time(start), time(end)))?;
    let local = zone.to_datetime(Timestamp::from_second(now).ok()?);
    let (has_started, has_ended) = (local.time() >= start, local.time() >= end);
    let spans_midnight = start > end;
    let last_day = if !has_ended && (has_started || spans_midnight) {
        local.date()
    } else if has_started && spans_midnight {
        local.date().tomorrow().ok()?
    } else {
        return None;
    };
    // A time that occurs twice when daylight saving ends counts at its next occurrence.
    let end = zone.to_ambiguous_timestamp(last_day.to_datetime(end));
    [end.compatible(), end.later()].into_iter().flatten().map(Timestamp::as_second).find(|end| *end > now)
}

/// `allowed_connection_types`, or `None` for all. Unknown names allow nothing.
pub(super) fn connection_types(access: &UserAccess) -> Option<Vec<ConnectionType>> {
    let names = &access.allowed_connection_types;
    (!names.is_empty()).then(|| names.iter().filter_map(|name| ConnectionType::from_name(name)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_must_be_in_one_of_the_networks() {
        for (network, address, expected) in [
            ("10.1.0.0/16", "10.1.255.3", true),
            ("10.1.0.0/16", "10.0.255.3", false),
            ("10.1.2.3/32", "::ffff:10.1.2.3", true),
            ("0.0.0.0/0", "200.1.1.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
            ("10.1.2.3", "10.1.2.3", false),
        ] {
            let access = UserAccess { src: vec![network.to_owned()], ..UserAccess::default() };
            assert_eq!(
                check_source(&access, address.parse().unwrap()).is_ok(),
                expected,
                "{address} in {network}"
            );
        }
    }

    #[test]
    fn a_period_ends_in_its_own_time_zone() {
        let second = |text: &str| text.parse::<Timestamp>().unwrap().as_second();
        for (start, end, now, expected) in [
            ("09:00:00", "17:00:00", "2026-01-05T08:00:00Z", Some("2026-01-05T16:00:00Z")),
            ("09:00:00", "17:00:00", "2026-01-05T07:59:59Z", None),
            ("09:00:00", "17:00:00", "2026-01-05T16:00:00Z", None),
            ("22:00:00", "06:00:00", "2026-01-05T22:00:00Z", Some("2026-01-06T05:00:00Z")),
            ("22:00:00", "06:00:00", "2026-01-06T04:00:00Z", Some("2026-01-06T05:00:00Z")),
            ("22:00:00", "06:00:00", "2026-01-06T12:00:00Z", None),
            // Daylight saving starts during the first night and ends during the second.
            ("22:00:00", "06:00:00", "2026-03-28T22:00:00Z", Some("2026-03-29T04:00:00Z")),
            ("02:00:00", "02:30:00", "2026-10-25T01:10:00Z", Some("2026-10-25T01:30:00Z")),
            ("09:00:00", "09:00:00", "2026-01-05T08:00:00Z", None),
        ] {
            let access = UserAccess {
                times: vec![TimeRange { start: start.to_owned(), end: end.to_owned() }],
                times_location: "Europe/Berlin".to_owned(),
                ..UserAccess::default()
            };
            assert_eq!(
                check_times(&access, second(now)).ok().flatten(),
                expected.map(second),
                "{start} {now}"
            );
        }
    }
}
