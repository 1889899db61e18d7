//! Computes the desired replicas and their reason from the sources and the history. Pure.
//!
//! The result stays within the limits, and never falls while a source is unreadable, even in part. It falls only to a
//! number that was enough for the whole stabilization window, and not below the workers that have a job.

use crd::nats_autoscaler::source::Source;
use crd::nats_autoscaler::{Combine, PolicyType, Select};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::memory::Memory;
use super::plan::{Direction, Limits, Plan};
use crate::sources::estimator::{Obstacle, Size};
use crate::sources::need::{self, Need, Reading, Track};
use crate::sources::running::Running;

/// The result of polling a source.
#[derive(Clone, Debug, PartialEq)]
pub enum Known {
    /// Its demand.
    Need(Need),
    /// Its demand at the servers that answered, and why others are missing.
    Partial(Need, String),
    /// It cannot be read, and why.
    Unknown(Absence, String),
}

/// The kinds of unreadable sources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// A rate needs another poll, or the servers are stopped on purpose. An idle workload is still known to be idle.
    Expected,
    /// The request has failed.
    Failed,
    /// The consumer, stream, queue group or service does not exist. Perhaps only a worker creates it.
    Missing,
}

impl Known {
    /// The result for a reading.
    pub fn of(source: &Source, track: &mut Track, reading: &Reading, size: Size) -> Self {
        let needs_more = || format!("{}: a rate needs two polls", source.describe());
        let gap = reading.gap.as_ref().map(|gap| format!("{}: {gap}", source.describe()));
        let gap = gap.or_else(|| track.has_gap().then(needs_more));
        match (need::need(source, track, reading, size), gap) {
            (Some(need), None) => Self::Need(need),
            (Some(need), Some(gap)) => Self::Partial(need, gap),
            (None, gap) => Self::Unknown(Absence::Expected, gap.unwrap_or_else(needs_more)),
        }
    }

    /// The demand, as far as it is known.
    #[must_use]
    pub const fn need(&self) -> Option<&Need> {
        match self {
            Self::Need(need) | Self::Partial(need, _) => Some(need),
            Self::Unknown(..) => None,
        }
    }

    /// Why the demand is not fully known.
    #[must_use]
    pub const fn problem(&self) -> Option<&String> {
        match self {
            Self::Need(_) => None,
            Self::Partial(_, problem) | Self::Unknown(_, problem) => Some(problem),
        }
    }
}

/// The reason for a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The spec pauses scaling.
    Paused,
    /// A source cannot be read.
    Hold,
    /// A source has failed so often that the fallback applies.
    Fallback,
    /// The load is above the target.
    AboveTarget,
    /// The load is below the target.
    BelowTarget,
    /// The load is within the tolerance of the target.
    WithinTolerance,
    /// This many replicas would be needed, which is more than the maximum.
    LimitedByMaximum(i32),
    /// More replicas would be needed, but the ordering keys cannot occupy them.
    LimitedByOrdering,
    /// Jobs wait, but more replicas would not help.
    HeldBack(Obstacle),
    /// Fewer replicas would be enough, but workers are in the middle of jobs.
    JobsRunning,
    /// There is no work.
    Idle,
}

/// A decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The replicas to set.
    pub desired: i32,
    /// The recommendation within the limits, before stabilization and step policies.
    pub wanted: i32,
    /// Whether there is work.
    pub active: bool,
    /// The reason.
    pub reason: Cause,
}

impl Decision {
    /// Keeps at least `replicas` for the sake of running jobs. A pause and a lowered maximum come first.
    #[must_use]
    pub fn sparing(self, replicas: i32, limits: Limits) -> Self {
        let desired = replicas.min(limits.max);
        match self.reason {
            _ if self.desired >= desired => self,
            Cause::Paused => self,
            Cause::HeldBack(_) => Self { desired, ..self },
            _ => Self { desired, reason: Cause::JobsRunning, ..self },
        }
    }
}

/// The jobs in progress at all sources.
#[must_use]
pub fn running(sources: &[Known]) -> Running {
    sources.iter().filter_map(Known::need).map(|need| need.running).fold(Running::default(), Running::and)
}

/// Decides the replicas of a target that now has `current`.
pub fn decide(plan: &Plan, now: Timestamp, current: i32, sources: &[Known], memory: &mut Memory) -> Decision {
    let limits = plan.limits(now);
    let (asked, active, unknown) = combine(plan, current, sources, Need::capped);
    memory.failures = if unknown { memory.failures.saturating_add(1) } else { 0 };
    let has = |kind| sources.iter().any(|own| matches!(own, Known::Unknown(absence, _) if *absence == kind));
    memory.errors = if has(Absence::Failed) { memory.errors.saturating_add(1) } else { 0 };
    // An unreadable source may have work.
    if active || unknown {
        memory.last_active = now;
    }
    if let Some(paused) = plan.paused {
        memory.needed(now, current);
        let desired = paused.unwrap_or(current);
        return Decision { desired, wanted: desired, active, reason: Cause::Paused };
    }
    if unknown {
        let floor = if active || has(Absence::Missing) {
            limits.min.max(1)
        } else if memory.errors >= plan.failures_max {
            limits.min
        } else {
            limits.idle
        };
        return hold(plan, limits, (now, current), (asked, floor), active, memory);
    }
    let idle = !active && now.duration_since(memory.last_active) >= plan.cooldown;
    let (unordered, ..) = combine(plan, current, sources, |need| need.replicas);
    let [wanted, unordered] = [asked, unordered].map(|asked| wanted(limits, current, asked, active, idle));
    memory.needed(now, wanted);
    // The cooldown has passed without work, so neither stabilization nor step policies apply.
    let desired = if idle && wanted <= current {
        wanted
    } else {
        let stable = stabilize(plan, now, current, wanted, memory);
        // No behaviour keeps a workload below the replicas that it has even without work.
        step(plan, limits, (now, current), stable, memory).max(limits.idle.min(limits.max))
    };
    let reason = match wanted.cmp(&current) {
        _ if idle => Cause::Idle,
        _ if asked > limits.max => Cause::LimitedByMaximum(asked),
        _ if unordered > wanted => Cause::LimitedByOrdering,
        std::cmp::Ordering::Greater => Cause::AboveTarget,
        std::cmp::Ordering::Less => Cause::BelowTarget,
        std::cmp::Ordering::Equal => Cause::WithinTolerance,
    };
    let mut needs = sources.iter().filter_map(Known::need);
    if desired < current.min(limits.max) && needs.clone().any(|need| need.is_lower_bound) {
        return Decision { desired: current.min(limits.max), wanted, active, reason: Cause::Hold };
    }
    let obstacle = needs
        .find_map(|need| need.obstacle.filter(|_| need.active && wanted <= current && asked <= limits.max));
    Decision { desired, wanted, active, reason: obstacle.map_or(reason, Cause::HeldBack) }
        .sparing(running(sources).workers.min(current), limits)
}

/// The combined demand of the readable sources, whether there is work, and whether any source is unreadable.
fn combine(plan: &Plan, current: i32, sources: &[Known], demand: fn(&Need) -> f64) -> (i32, bool, bool) {
    let (mut asked, mut active) = (0_i32, false);
    for need in sources.iter().filter_map(Known::need) {
        active |= need.active;
        let replicas = match need.step {
            _ if !need.active => 0,
            Some(step) => current.saturating_add(step).max(0),
            None => round(demand(need), need.is_urgent, current, plan),
        };
        asked = match plan.combine {
            Combine::Max => asked.max(replicas),
            Combine::Sum => asked.saturating_add(replicas),
        };
    }
    (asked, active, sources.iter().any(|source| source.problem().is_some()))
}

/// Rounds up, or keeps the current replicas if the demand is within the tolerance.
fn round(replicas: f64, is_urgent: bool, current: i32, plan: &Plan) -> i32 {
    // In a sum, one source's share cannot be compared with all replicas.
    let alone = plan.combine == Combine::Max && current > 0;
    let must_grow = is_urgent && replicas > f64::from(current);
    if alone && !must_grow && (replicas / f64::from(current) - 1.0).abs() <= plan.tolerance {
        return current;
    }
    #[expect(clippy::cast_possible_truncation, reason = "cut at the largest number of replicas")]
    let whole = replicas.ceil().clamp(0.0, f64::from(crd::nats_autoscaler::REPLICAS_MAX)) as i32;
    whole
}

/// Clamps the demand to the limits.
fn wanted(limits: Limits, current: i32, asked: i32, active: bool, idle: bool) -> i32 {
    // At least one replica runs while there may be work.
    let floor = limits.min.max(1).min(limits.max);
    if idle {
        return limits.idle.min(limits.max);
    }
    if !active && current < floor {
        // Without work, an idle target stays idle.
        return current.max(limits.idle).min(limits.max);
    }
    asked.clamp(floor, limits.max.max(floor))
}

/// Suspends scale-down while a source is unreadable. Whatever is known can still scale up, and `floor` applies at once.
fn hold(
    plan: &Plan,
    limits: Limits,
    (now, current): (Timestamp, i32),
    (asked, floor): (i32, i32),
    active: bool,
    memory: &mut Memory,
) -> Decision {
    // A lowered maximum applies even now.
    let current = current.min(limits.max);
    let fallback = plan.fallback.filter(|_| memory.failures >= plan.failures_max);
    let wanted = asked.max(floor).max(fallback.unwrap_or(0)).min(limits.max).max(current);
    memory.needed(now, wanted);
    let stable = stabilize(plan, now, current, wanted, memory).max(current);
    let desired =
        if stable > current { step_up(plan, limits, (now, current), stable, memory) } else { current };
    let reason = if fallback.is_some() { Cause::Fallback } else { Cause::Hold };
    Decision { desired: desired.max(floor.min(limits.max)), wanted, active, reason }
}

/// The most conservative recommendation of the stabilization windows.
fn stabilize(plan: &Plan, now: Timestamp, current: i32, wanted: i32, memory: &Memory) -> i32 {
    let (least, _) = memory.needs(now, plan.up.window).unwrap_or((wanted, wanted));
    let (_, most) = memory.needs(now, plan.down.window).unwrap_or((wanted, wanted));
    if current < least {
        least
    } else if current > most {
        most
    } else {
        current
    }
}

/// One step towards `stable`. A lowered maximum applies at once.
fn step(plan: &Plan, limits: Limits, (now, current): (Timestamp, i32), stable: i32, memory: &Memory) -> i32 {
    if current > limits.max {
        return limits.max;
    }
    match stable.cmp(&current) {
        std::cmp::Ordering::Equal => current,
        std::cmp::Ordering::Greater => step_up(plan, limits, (now, current), stable, memory),
        std::cmp::Ordering::Less => {
            let end = end(
                &plan.down,
                |end| (current - end).max(0),
                |policy, amount, period| {
                    let before = current.saturating_add(memory.change(now, period, false));
                    match policy {
                        PolicyType::Pods => before.saturating_sub(amount),
                        PolicyType::Percent => percent(before, 100 - amount.min(100), false),
                    }
                },
            );
            let end = if plan.down.select == Select::Disabled { current } else { end.unwrap_or(0) };
            stable.max(end).min(current)
        }
    }
}

/// One step up to `stable`.
fn step_up(
    plan: &Plan,
    limits: Limits,
    (now, current): (Timestamp, i32),
    stable: i32,
    memory: &Memory,
) -> i32 {
    let end = end(
        &plan.up,
        |end| (end - current).max(0),
        |policy, amount, period| {
            let before = current.saturating_sub(memory.change(now, period, true));
            match policy {
                PolicyType::Pods => before.saturating_add(amount),
                PolicyType::Percent => percent(before, 100_i32.saturating_add(amount), true),
            }
        },
    );
    if plan.up.select == Select::Disabled {
        return current;
    }
    // A percentage of zero is zero, and the minimum is reached in one step.
    stable.min(end.unwrap_or(i32::MAX).max(limits.min).max(1)).max(current)
}

/// The replicas that the selected policy permits; `None` without policies. `allowed` is the size of such a change.
fn end(
    direction: &Direction,
    allowed: impl Fn(i32) -> i32,
    end: impl Fn(PolicyType, i32, SignedDuration) -> i32,
) -> Option<i32> {
    let ends = direction.policies.iter().map(|(policy, amount, period)| end(*policy, *amount, *period));
    match direction.select {
        Select::Disabled => None,
        Select::Max => ends.max_by_key(|end| allowed(*end)),
        Select::Min => ends.min_by_key(|end| allowed(*end)),
    }
}

/// A percentage of some replicas, rounded up or down.
fn percent(replicas: i32, percent: i32, up: bool) -> i32 {
    let exact = i64::from(replicas) * i64::from(percent);
    let whole = if up { (exact + 99) / 100 } else { exact / 100 };
    i32::try_from(whole).unwrap_or(i32::MAX)
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
