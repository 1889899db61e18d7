//! Status conditions. The transition time changes only with the status.

mod names;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
pub use names::{ConditionType, Reason};

/// The new value of one condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Condition type, such as `Ready`.
    pub type_: ConditionType,
    /// `True`, `False` or `Unknown`.
    pub status: Status,
    /// The machine-readable reason.
    pub reason: Reason,
    /// The message for the user.
    pub message: String,
}

/// Builds a finding.
#[must_use]
pub fn finding(
    type_: ConditionType,
    status: impl Into<Status>,
    reason: Reason,
    message: impl Into<String>,
) -> Finding {
    Finding { type_, status: status.into(), reason, message: message.into() }
}

/// The three values of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// It holds.
    True,
    /// It does not hold.
    False,
    /// It could not be found out.
    Unknown,
}

impl Status {
    /// The word used on the wire.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for Status {
    fn from(value: bool) -> Self {
        if value { Self::True } else { Self::False }
    }
}

/// Longest message that the API server accepts in a condition.
const MESSAGE_LENGTH_MAX: usize = 32_768;

/// Merges findings into the conditions of an earlier reconcile. Returns the findings whose status or reason changed.
pub fn merge(
    conditions: &mut Vec<Condition>,
    findings: &[Finding],
    generation: i64,
    now: &Time,
) -> Vec<Finding> {
    let mut changed = Vec::new();
    for finding in findings {
        let mut message = finding.message.clone();
        if message.len() > MESSAGE_LENGTH_MAX {
            let cut = (0..=MESSAGE_LENGTH_MAX).rev().find(|at| message.is_char_boundary(*at)).unwrap_or(0);
            message.truncate(cut);
        }
        let fresh = Condition {
            type_: finding.type_.as_str().to_owned(),
            status: finding.status.as_str().to_owned(),
            reason: finding.reason.as_str().to_owned(),
            message,
            last_transition_time: now.clone(),
            observed_generation: Some(generation),
        };
        let Some(old) = conditions.iter_mut().find(|c| c.type_ == fresh.type_) else {
            conditions.push(fresh);
            changed.push(finding.clone());
            continue;
        };
        if old.status != fresh.status || old.reason != fresh.reason {
            changed.push(finding.clone());
        }
        let transition =
            if old.status == fresh.status { old.last_transition_time.clone() } else { now.clone() };
        *old = Condition { last_transition_time: transition, ..fresh };
    }
    changed
}

/// `SettingsPlausible`, which a resource has only once it has had a `mistake`.
#[must_use]
pub fn plausibility(old: &[Condition], mistake: Option<String>) -> Option<Finding> {
    let type_ = ConditionType::SettingsPlausible;
    match mistake {
        Some(message) => Some(finding(type_, false, Reason::LikelyMistake, message)),
        None => {
            find(old, type_).map(|_| finding(type_, true, Reason::Plausible, "no likely mistake was found"))
        }
    }
}

/// A message as one line for a column of `kubectl get`.
#[must_use]
pub fn column_text(message: &str) -> String {
    const LENGTH_MAX: usize = 400;
    message.chars().map(|own| if own.is_control() { ' ' } else { own }).take(LENGTH_MAX).collect()
}

/// The condition of a type, if it was ever set.
#[must_use]
pub fn find(conditions: &[Condition], type_: impl AsRef<str>) -> Option<&Condition> {
    conditions.iter().find(|c| c.type_ == type_.as_ref())
}

/// The reason of the condition of a type, if it was ever set.
#[must_use]
pub fn reason(conditions: &[Condition], type_: ConditionType) -> Option<Reason> {
    Reason::parse(&find(conditions, type_)?.reason)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    fn at(second: i64) -> Time {
        Time(Timestamp::from_second(second).unwrap())
    }

    fn ready(status: Status, reason: Reason) -> Finding {
        Finding { type_: ConditionType::Ready, status, reason, message: "m".to_owned() }
    }

    #[test]
    fn transition_time_moves_with_the_status_only() {
        let mut conditions = Vec::new();
        assert_eq!(merge(&mut conditions, &[ready(Status::False, Reason::Progressing)], 1, &at(1)).len(), 1);
        assert_eq!(merge(&mut conditions, &[ready(Status::False, Reason::Progressing)], 2, &at(2)).len(), 0);
        assert_eq!(conditions[0].last_transition_time, at(1));
        assert_eq!(conditions[0].observed_generation, Some(2));

        assert_eq!(merge(&mut conditions, &[ready(Status::False, Reason::Degraded)], 2, &at(3)).len(), 1);
        assert_eq!(conditions[0].last_transition_time, at(1));
        assert_eq!(merge(&mut conditions, &[ready(Status::True, Reason::Ready)], 2, &at(4)).len(), 1);
        assert_eq!(conditions[0].last_transition_time, at(4));
    }

    #[test]
    fn a_long_message_is_cut_at_a_character() {
        let mut conditions = Vec::new();
        let finding =
            Finding { message: "ä".repeat(MESSAGE_LENGTH_MAX), ..ready(Status::True, Reason::Ready) };
        merge(&mut conditions, &[finding], 1, &at(1));
        assert_eq!(conditions[0].message.len(), MESSAGE_LENGTH_MAX);
    }
}
