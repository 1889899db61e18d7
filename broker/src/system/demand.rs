//! Counts publishes per subject, even without subscribers, so that workers can scale from zero.
//!
//! A counter starts with the first request for it and expires when it is no longer queried. It is local to
//! this server and costs one atomic addition per matching message.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use api::Time;
use api::monitor::{Demandz, DemandzOptions, SubjectDemand};
use parking_lot::Mutex;

use crate::base::clock;
use crate::base::convert::now;
use crate::bus::Account;
use crate::report::PageError;
use crate::system::SystemService;

/// Maximum number of counted subjects per account.
const SUBJECTS_MAX: usize = 1024;
/// Lifetime of a counter that is not queried.
const UNASKED_MAX: Duration = Duration::from_mins(10);

/// Counters of all accounts.
#[derive(Debug, Default)]
pub(super) struct Demand {
    accounts: Mutex<HashMap<String, Counts>>,
}

/// Counters of one account.
#[derive(Debug)]
struct Counts {
    account: Arc<Account>,
    subjects: HashMap<String, Count>,
}

/// One count.
#[derive(Debug)]
struct Count {
    counter: Arc<AtomicU64>,
    since: Time,
    asked: Instant,
}

impl Counts {
    /// The count of a subject, which begins if there is none.
    fn ask(&mut self, subject: &str, now: (Instant, Time)) -> SubjectDemand {
        let mut answer = SubjectDemand { subject: subject.to_owned(), ..SubjectDemand::default() };
        let is_full = self.subjects.len() >= SUBJECTS_MAX;
        let count = match self.subjects.entry(subject.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(_) if is_full => {
                answer.error =
                    format!("the account has reached the limit of {SUBJECTS_MAX} counted subjects");
                return answer;
            }
            Entry::Vacant(vacant) => match self.account.interest.count(subject.as_bytes()) {
                Ok(counter) => vacant.insert(Count { counter, since: now.1, asked: now.0 }),
                Err(error) => {
                    answer.error = error.to_string();
                    return answer;
                }
            },
        };
        count.asked = now.0;
        SubjectDemand { since: count.since, published: count.counter.load(Relaxed), ..answer }
    }
}

impl Demand {
    /// Removes counters that were not queried recently.
    pub(super) fn expire(&self, now: Instant) {
        self.accounts.lock().retain(|_, Counts { account, subjects }| {
            subjects.retain(|subject, count| {
                let stays = now.saturating_duration_since(count.asked) < UNASKED_MAX;
                if !stays {
                    account.interest.stop_counting(subject.as_bytes(), &count.counter);
                }
                stays
            });
            !subjects.is_empty()
        });
    }

    fn ask(&self, account: &Arc<Account>, subjects: &[String], now: (Instant, Time)) -> Vec<SubjectDemand> {
        let mut accounts = self.accounts.lock();
        let counts = accounts
            .entry(account.name().to_owned())
            .or_insert_with(|| Counts { account: Arc::clone(account), subjects: HashMap::new() });
        subjects.iter().map(|subject| counts.ask(subject, now)).collect()
    }
}

/// The answer to a request for demand.
///
/// # Errors
/// When there is no such account.
pub(super) fn demandz(service: &SystemService, options: &DemandzOptions) -> Result<Demandz, PageError> {
    let account = service.bus.accounts.get(&options.acc);
    let account = account.ok_or_else(|| PageError::UnknownAccount(options.acc.clone()))?;
    let now = now();
    Ok(Demandz {
        server_id: service.bus.identity.id.clone(),
        now,
        account: options.acc.clone(),
        subjects: service.demand.ask(&account, &options.subjects, (clock::now(), now)),
    })
}

#[cfg(test)]
mod tests {
    use routing::account::Limits;

    use super::*;

    fn published(account: &Account, subject: &str) -> usize {
        let (_, plan) = account.interest.plan(subject.as_bytes());
        for counter in &plan.counters {
            counter.fetch_add(1, Relaxed);
        }
        plan.counters.len()
    }

    #[test]
    fn a_count_goes_on_while_somebody_asks_for_it() {
        let (demand, start) = (Demand::default(), Instant::now());
        let account = Arc::new(Account::new("A", false, Limits::default()));
        let ask = |subject: &str, seconds: u64| {
            let at = start + Duration::from_secs(seconds);
            demand.expire(at);
            let time = Time::from_unix_nanos(i128::from(seconds));
            let answer = demand.ask(&account, &[subject.to_owned()], (at, time)).remove(0);
            (answer.published, answer.since.unix_nanos())
        };
        assert_eq!(published(&account, "a.b"), 0);
        assert_eq!(ask("a.*", 1), (0, 1));
        assert_eq!(published(&account, "a.b"), 1);
        assert_eq!(ask("a.*", 2), (1, 1));
        assert_eq!(ask("a.*", 601), (1, 1));
        assert_eq!(ask("b", 1200), (0, 1200), "another one does not end it");
        assert_eq!(published(&account, "a.b"), 1);
        assert_eq!(ask("a.*", 1201), (0, 1201), "nobody asked for ten minutes");
        demand.expire(start + Duration::from_hours(1));
        assert_eq!(published(&account, "a.b"), 0);
        assert!(demand.accounts.lock().is_empty());
    }

    #[test]
    fn counts_are_bounded() {
        let demand = Demand::default();
        let account = Arc::new(Account::new("A", false, Limits::default()));
        let now = (Instant::now(), Time::default());
        let subjects: Vec<String> = (0..SUBJECTS_MAX).map(|number| format!("s.{number}")).collect();
        for _ in 0..2 {
            assert!(demand.ask(&account, &subjects, now).iter().all(|count| count.error.is_empty()));
        }
        let refused = demand.ask(&account, &["one.more".to_owned()], now).remove(0);
        assert_eq!(refused.error, "the account has reached the limit of 1024 counted subjects");
    }
}
