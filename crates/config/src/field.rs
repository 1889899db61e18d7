//! One entry of a known key, and its value as the type that is wanted.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::diagnostic::{Diagnostic, Position};
use crate::duration;
use crate::key::Key;
use crate::lang::{Kind, Map, Value};

/// Largest size of the protocol, a signed 32-bit number.
pub(crate) const SIZE_MAX: u32 = i32::MAX as u32;
/// Longest timeout that is not suspected to be a mistake.
const TIMEOUT_USUAL_MAX: Duration = Duration::from_secs(60);

/// What was found wrong so far.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) errors: Vec<Diagnostic>,
    pub(crate) warnings: Vec<Diagnostic>,
}

impl Report {
    pub(crate) fn error(&mut self, position: &Position, message: impl Into<String>) {
        self.errors.push(Diagnostic::at(position, message));
    }

    pub(crate) fn warn(&mut self, position: &Position, message: impl Into<String>) {
        self.warnings.push(Diagnostic::at(position, message));
    }
}

/// One entry of a known key.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    pub(crate) key: &'static Key,
    /// The key as written.
    pub(crate) written: &'a str,
    pub(crate) position: &'a Position,
    pub(crate) value: &'a Value,
}

impl<'a> Field<'a> {
    pub(crate) fn name(&self) -> &'static str {
        self.key.name
    }

    /// Accepts an option that only tunes nats-server's internals, with a warning if it is switched on.
    pub(crate) fn ignore(&self, report: &mut Report) {
        if !is_switched_off(self.value) {
            report.warn(
                self.position,
                format!("{:?} is specific to nats-server and has no effect", self.written),
            );
        }
    }

    fn mismatch(&self, wanted: &str, report: &mut Report) {
        let found = described(&self.value.kind);
        report.error(
            &self.value.position,
            format!("expected \"{}\" to be {wanted}, got {found}", self.written),
        );
    }

    pub(crate) fn boolean(&self, report: &mut Report) -> Option<bool> {
        match self.value.kind {
            Kind::Bool(value) => Some(value),
            _ => {
                self.mismatch("a boolean", report);
                None
            }
        }
    }

    pub(crate) fn text(&self, report: &mut Report) -> Option<&'a str> {
        let text = self.value.as_str();
        if text.is_none() {
            self.mismatch("a string", report);
        }
        text
    }

    pub(crate) fn string(&self, report: &mut Report) -> Option<String> {
        self.text(report).map(Into::into)
    }

    /// A text, where an empty one is the same as none.
    pub(crate) fn optional_string(&self, report: &mut Report) -> Option<Option<String>> {
        self.text(report).map(|text| (!text.is_empty()).then(|| text.into()))
    }

    pub(crate) fn integer(&self, report: &mut Report) -> Option<i64> {
        match self.value.kind {
            Kind::Integer(number) => Some(number),
            _ => {
                self.mismatch("an integer", report);
                None
            }
        }
    }

    /// An integer from 0 up to `max`.
    pub(crate) fn unsigned(&self, max: u32, report: &mut Report) -> Option<u32> {
        let number = self.integer(report)?;
        if number < 0 {
            report.error(&self.value.position, format!("{} value can not be negative", self.name()));
            return None;
        }
        self.fitting(number, max, report)
    }

    /// An integer up to `max`, where what is below 1 means none.
    pub(crate) fn optional_count(&self, max: u32, report: &mut Report) -> Option<Option<u32>> {
        let number = self.integer(report)?;
        if number < 1 { Some(None) } else { self.fitting(number, max, report).map(Some) }
    }

    /// As [`Self::optional_count`], up to the largest `u32`.
    pub(crate) fn count(&self, report: &mut Report) -> Option<Option<u32>> {
        self.optional_count(u32::MAX, report)
    }

    /// An integer up to [`SIZE_MAX`]; `None` for 0, which means the default.
    pub(crate) fn nonzero(&self, report: &mut Report) -> Option<u32> {
        self.unsigned(SIZE_MAX, report).filter(|number| *number > 0)
    }

    /// A number of bytes that is not negative; `None` for 0, which means the default.
    pub(crate) fn bytes(&self, report: &mut Report) -> Option<u64> {
        let bytes = u64::try_from(self.integer(report)?).ok();
        if bytes.is_none() {
            report.error(&self.value.position, format!("{} value can not be negative", self.name()));
        }
        bytes.filter(|bytes| *bytes > 0)
    }

    fn fitting(&self, number: i64, max: u32, report: &mut Report) -> Option<u32> {
        let fitting = u32::try_from(number).ok().filter(|number| *number <= max);
        if fitting.is_none() {
            report.error(&self.value.position, format!("{} value is too big", self.name()));
        }
        fitting
    }

    /// A duration as text; a bare integer counts seconds and is warned about.
    pub(crate) fn duration(&self, report: &mut Report) -> Option<Duration> {
        if let (Kind::Integer(seconds), None) = (&self.value.kind, &self.value.suffixed) {
            let name = self.name();
            let message = format!(
                "invalid use of field \"{}\": {name} should be converted to a duration",
                self.written
            );
            report.warn(self.position, message);
            let duration = u64::try_from(*seconds).ok().filter(|seconds| *seconds <= DURATION_SECONDS_MAX);
            if duration.is_none() {
                report.error(&self.value.position, format!("{name} of {seconds} seconds is out of range"));
            }
            return duration.map(Duration::from_secs);
        }
        self.strict_duration(report)
    }

    /// As [`Self::duration`], but zero is `None`.
    pub(crate) fn nonzero_duration(&self, report: &mut Report) -> Option<Duration> {
        self.duration(report).filter(|duration| !duration.is_zero())
    }

    /// A duration as text, not negative.
    pub(crate) fn strict_duration(&self, report: &mut Report) -> Option<Duration> {
        match self.signed_duration(report)? {
            (true, duration) => {
                let shown = api::duration::short_text(duration);
                let message = format!("invalid {} of -{shown}, it can not be negative", self.name());
                report.error(&self.value.position, message);
                None
            }
            (false, duration) => Some(duration),
        }
    }

    /// A duration as text, and whether it is negative.
    pub(crate) fn signed_duration(&self, report: &mut Report) -> Option<(bool, Duration)> {
        let Some(text) = self.value.as_duration_text() else {
            self.mismatch("a duration such as \"2m\"", report);
            return None;
        };
        match duration::parse(text) {
            Ok(parsed) => Some(parsed),
            Err(error) => {
                report.error(&self.value.position, format!("error parsing {}: {error}", self.name()));
                None
            }
        }
    }

    /// Seconds as a number, or a duration as text, for `timeout` of a block called `block`.
    pub(crate) fn timeout(&self, block: &str, report: &mut Report) -> Option<Duration> {
        let seconds = |number: f64| Duration::try_from_secs_f64(number).ok();
        let (shown, timeout) = match (&self.value.kind, self.value.as_duration_text()) {
            (Kind::Integer(number), None) => (number.to_string(), seconds(*number as f64)),
            (Kind::Float(number), _) => (number.to_string(), seconds(*number)),
            (_, Some(text)) => match duration::parse(text) {
                Ok((is_negative, duration)) => (text.to_owned(), (!is_negative).then_some(duration)),
                Err(error) => {
                    report.error(
                        &self.value.position,
                        format!("error parsing {block} config, 'timeout' {error}"),
                    );
                    return None;
                }
            },
            _ => {
                report.error(
                    &self.value.position,
                    format!("error parsing {block} config, 'timeout' wrong type"),
                );
                return None;
            }
        };
        let Some(timeout) = timeout.filter(|timeout| timeout.as_secs() <= DURATION_SECONDS_MAX) else {
            report.error(&self.value.position, format!("timeout of {shown} is out of range"));
            return None;
        };
        if timeout > TIMEOUT_USUAL_MAX {
            let message = format!(
                "invalid use of field \"timeout\": timeout of {shown} ({:.6} seconds) is high, consider keeping it \
                 under 60 seconds",
                timeout.as_secs_f64()
            );
            report.warn(self.position, message);
        }
        Some(timeout)
    }

    pub(crate) fn map(&self, report: &mut Report) -> Option<&'a Map> {
        let map = self.value.as_map();
        if map.is_none() {
            self.mismatch("a map", report);
        }
        map
    }

    pub(crate) fn array(&self, report: &mut Report) -> Option<&'a [Value]> {
        match &self.value.kind {
            Kind::Array(values) => Some(values),
            _ => {
                self.mismatch("an array", report);
                None
            }
        }
    }

    /// A map whose values are strings.
    pub(crate) fn string_map(&self, report: &mut Report) -> Option<BTreeMap<String, String>> {
        let mut strings = BTreeMap::new();
        for (key, entry) in self.map(report)? {
            match entry.value.as_str() {
                Some(text) => {
                    strings.insert(key.clone(), text.into());
                }
                None => {
                    let message =
                        format!("expected \"{key}\" to be a string, got {}", described(&entry.value.kind));
                    report.error(&entry.value.position, message);
                }
            }
        }
        Some(strings)
    }

    /// Seconds as a number, or a duration as text.
    pub(crate) fn seconds(&self, report: &mut Report) -> Option<Duration> {
        let seconds = match self.value.kind {
            Kind::Integer(number) if self.value.suffixed.is_none() => number as f64,
            Kind::Float(number) => number,
            _ => return self.strict_duration(report),
        };
        let duration =
            Duration::try_from_secs_f64(seconds).ok().filter(|time| time.as_secs() <= DURATION_SECONDS_MAX);
        if duration.is_none() {
            report
                .error(&self.value.position, format!("{} of {seconds} seconds is out of range", self.name()));
        }
        duration
    }

    /// The strings of [`Self::strings`], without their places.
    pub(crate) fn names(&self, report: &mut Report) -> Vec<String> {
        self.strings(report).unwrap_or_default().into_iter().map(|(name, _)| name.into()).collect()
    }

    /// Maps with their places; one map stands for a list of one.
    pub(crate) fn maps(&self, report: &mut Report) -> Vec<(&'a Map, &'a Position)> {
        let values = match &self.value.kind {
            Kind::Array(values) => values.as_slice(),
            _ => std::slice::from_ref(self.value),
        };
        let mut maps = Vec::with_capacity(values.len());
        for value in values {
            maps.extend(Field { value, ..*self }.map(report).map(|map| (map, &value.position)));
        }
        maps
    }

    /// Strings with their places; one string stands for a list of one.
    pub(crate) fn strings(&self, report: &mut Report) -> Option<Vec<(&'a str, &'a Position)>> {
        if let Some(text) = self.value.as_str() {
            return Some(vec![(text, &self.value.position)]);
        }
        let Kind::Array(values) = &self.value.kind else {
            self.mismatch("a string or an array of strings", report);
            return None;
        };
        let mut strings = Vec::with_capacity(values.len());
        for value in values {
            match value.as_str() {
                Some(text) => strings.push((text, &value.position)),
                None => {
                    let found = described(&value.kind);
                    let message = format!("expected \"{}\" to hold strings, got {found}", self.written);
                    report.error(&value.position, message);
                }
            }
        }
        Some(strings)
    }
}

/// True if a value is `false`, zero, `disabled` or empty.
pub(crate) fn is_switched_off(value: &Value) -> bool {
    match &value.kind {
        Kind::Bool(value) => !value,
        Kind::Integer(number) => *number == 0,
        Kind::String(text) => text.is_empty() || text.eq_ignore_ascii_case("disabled"),
        Kind::Array(values) => values.is_empty(),
        Kind::Map(map) => map
            .into_iter()
            .all(|(key, entry)| key.eq_ignore_ascii_case("remotes") && is_switched_off(&entry.value)),
        Kind::Float(_) | Kind::Datetime(_) => false,
    }
}

/// A kind of value with its article.
pub(crate) fn described(kind: &Kind) -> String {
    let name = kind.name();
    let article = if name.starts_with(['a', 'i']) { "an" } else { "a" };
    format!("{article} {name}")
}

/// A value in a text.
pub(crate) fn shown(value: &Value) -> String {
    match &value.kind {
        Kind::String(text) | Kind::Datetime(text) => text.clone(),
        Kind::Integer(number) => number.to_string(),
        Kind::Float(number) => number.to_string(),
        Kind::Bool(value) => value.to_string(),
        kind => kind.name().into(),
    }
}

/// The range of a 64-bit count of nanoseconds.
const DURATION_SECONDS_MAX: u64 = i64::MAX as u64 / 1_000_000_000;
