//! Rules about an autoscaler that the schema cannot express.

pub use super::error::SpecError;
use super::schedule::Cron;
use super::{Combine, NatsAutoscalerSpec};
use crate::common::Duration;

fn overlap(one: &str, other: &str) -> bool {
    subject::overlaps(one.as_bytes(), other.as_bytes())
}

/// Checks a spec as far as that is possible without looking at other objects.
///
/// # Errors
/// The first rule that is broken.
pub fn validate(spec: &NatsAutoscalerSpec) -> Result<(), SpecError> {
    let check = |field: &'static str, text: &Duration, positive: bool| {
        let span = text.parse().map_err(|source| SpecError::Duration { field, source })?;
        if positive && span.is_zero() { Err(SpecError::NoTime { field }) } else { Ok(()) }
    };
    check("pollInterval", &spec.poll_interval, true)?;
    check("activationInterval", &spec.activation_interval, true)?;
    check("cooldown", &spec.cooldown, false)?;
    for rules in [&spec.behavior.scale_up, &spec.behavior.scale_down] {
        check("behavior.stabilizationWindow", &rules.stabilization_window, false)?;
        for policy in &rules.policies {
            check("behavior.policies.period", &policy.period, true)?;
        }
    }
    if spec.combine == Combine::Sum {
        if spec.sources.iter().any(|source| source.measure() == Some(super::source::SLOW_CONSUMERS)) {
            return Err(SpecError::Steps);
        }
        let mut measures = spec.sources.iter().filter_map(super::source::Source::measure);
        if let Some(one) = measures.next()
            && let Some(other) = measures.find(|other| *other != one)
        {
            return Err(SpecError::Unlike { one, other });
        }
    }
    for source in &spec.sources {
        if let Some(drain) = source.consumer.as_ref().and_then(|consumer| consumer.drain_time.as_ref()) {
            check("sources.consumer.drainTime.target", &drain.target, true)?;
        }
        if let Some(within) = source.consumer.as_ref().and_then(|consumer| consumer.start_within.as_ref()) {
            check("sources.consumer.startWithin", within, true)?;
        }
        if let Some(slow) = source.queue_group.as_ref().and_then(|group| group.slow_consumers.as_ref()) {
            check("sources.queueGroup.slowConsumers.window", &slow.window, true)?;
        }
        let wakes = source.service.as_ref().map(|service| service.subjects.as_slice()).unwrap_or_default();
        let filter = source.workqueue.as_ref().and_then(|workqueue| workqueue.filter.as_ref());
        let subject = source.queue_group.as_ref().map(|group| &group.subject);
        for text in filter.into_iter().chain(subject).chain(wakes) {
            if !subject::is_valid(text.as_bytes()) {
                return Err(SpecError::Subject { text: text.clone() });
            }
        }
        for (at, one) in wakes.iter().enumerate() {
            if let Some(other) = wakes[at + 1..].iter().find(|other| overlap(one, other)) {
                return Err(SpecError::Overlap { one: one.clone(), other: other.clone() });
            }
        }
    }
    for entry in &spec.schedule {
        check("schedule.duration", &entry.duration, true)?;
        Cron::parse(&entry.cron).map_err(|problem| SpecError::Cron { cron: entry.cron.clone(), problem })?;
        entry.zone()?;
    }
    Ok(())
}
