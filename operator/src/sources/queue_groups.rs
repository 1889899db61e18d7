//! Reads queue group members and publish counts through the system account. All sources in an account share each
//! request.
//!
//! Only the requested parts of an answer are cached, and only while a source uses them. A reading succeeds if any
//! server answers, and then says that it lacks the others.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use api::monitor::SubDetail;
use crd::conditions::Reason;
use crd::nats_autoscaler::source::QueueGroupSource;
use futures::future::{join_all, try_join_all};
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;

use super::need::{Counts, Published, Reading, Sample, SlowMembers};
use crate::connection::problem::Problem;
use crate::nats::client::{Error, Target};
use crate::nats::system;

/// The longest time that an answer is cached. Otherwise it lasts half an interval.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(10);
/// The start of a server's close reason for a slow consumer.
const SLOW_REASON: &str = "Slow Consumer";

/// The bytes that the servers buffer for the connections from each address.
pub type PendingBytes = HashMap<IpAddr, i64>;

/// Why a result lacks the share of some servers; `None` if it is complete.
pub type Gap = Option<String>;

/// The accounts that sources use, by cluster and name.
#[derive(Default)]
pub struct Accounts(Mutex<HashMap<(String, String), Weak<Account>>>);

impl Accounts {
    /// An account of the cluster with a uid.
    pub fn of(&self, cluster: &str, name: &str) -> Arc<Account> {
        let mut accounts = self.0.lock();
        let key = (cluster.to_owned(), name.to_owned());
        if let Some(account) = accounts.get(&key).and_then(Weak::upgrade) {
            return account;
        }
        accounts.retain(|_, account| account.strong_count() > 0);
        let account = Arc::new(Account::new(name));
        accounts.insert(key, Arc::downgrade(&account));
        account
    }
}

/// An account and its cached answers.
pub struct Account {
    name: String,
    members: Board<Group, Counts>,
    slow: Board<Group, SlowMembers>,
    published: Board<String, Heard>,
}

/// The publish counts of a subject.
#[derive(Clone, Default)]
struct Heard {
    counts: Published,
    /// Why it is not known.
    error: Option<String>,
}

impl Account {
    /// An account of which nothing was read.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            members: Board::default(),
            slow: Board::default(),
            published: Board::default(),
        }
    }

    /// Reads a group that is read each `interval`, at all servers.
    ///
    /// # Errors
    /// When no server answers, or the group has no members.
    pub async fn read(
        &self,
        targets: &[Target],
        source: &QueueGroupSource,
        interval: Duration,
    ) -> Result<Reading, Problem> {
        let group = Group { subject: source.subject.clone(), queue: source.queue.clone() };
        let read = async |wanted: &Wanted<Group>| members(targets, &self.name, wanted).await;
        let (at, members, mut gap) = self.members.find(&group, Duration::ZERO, interval, read).await?;
        let slow = match &source.slow_consumers {
            Some(settings) => {
                let window = settings.window.parse().unwrap_or(Duration::MAX);
                let read = async |wanted: &Wanted<Group>| cut_off(targets, &self.name, wanted).await;
                let (_, mut slow, other_gap) = self.slow.find(&group, window, interval, read).await?;
                gap = gap.or(other_gap);
                // Another source may have requested a longer period.
                slow.retain(|_, ago| *ago <= window.as_secs());
                slow
            }
            None => SlowMembers::new(),
        };
        let (published, other_gap) = match source.activation {
            Some(_) => self.published(targets, std::slice::from_ref(&source.subject), interval).await?,
            None => (Published::new(), None),
        };
        let gap = gap.or(other_gap);
        if members.is_empty() && slow.is_empty() && source.activation.is_none() && gap.is_none() {
            let text = format!("queue group {} of {} has no members", group.queue, group.subject);
            return Err(Problem::transient(Reason::SourceMissing, text));
        }
        Ok(Reading { at, sample: Sample::Group { members, slow, published }, gap })
    }

    /// Reads what is published to subjects that are read each `interval`, at all servers.
    ///
    /// # Errors
    /// When no server answers, or one cannot count a subject.
    pub async fn published(
        &self,
        targets: &[Target],
        subjects: &[String],
        interval: Duration,
    ) -> Result<(Published, Gap), Problem> {
        let (mut all, mut gap) = (Published::new(), None);
        for subject in subjects {
            let read = async |wanted: &Wanted<String>| published(targets, &self.name, wanted).await;
            let (_, heard, other_gap) = self.published.find(subject, Duration::ZERO, interval, read).await?;
            if let Some(error) = heard.error {
                return Err(Problem::transient(Reason::NatsError, format!("{subject}: {error}")));
            }
            all.extend(heard.counts);
            gap = gap.or(other_gap);
        }
        Ok((all, gap))
    }
}

/// The pending bytes of an account's connections.
///
/// # Errors
/// When a server does not answer.
pub async fn pending_bytes(targets: &[Target], account: &Account) -> Result<PendingBytes, Problem> {
    let ask = targets.iter().map(|target| system::connections(target, &account.name));
    let mut all = PendingBytes::new();
    for connection in try_join_all(ask).await?.into_iter().flat_map(|(_, connections)| connections) {
        if let Ok(address) = connection.ip.parse() {
            let bytes = all.entry(address).or_default();
            *bytes = bytes.saturating_add(connection.pending_bytes);
        }
    }
    Ok(all)
}

/// The answers of the servers that gave one.
///
/// # Errors
/// If none did.
async fn ask_each<T>(
    requests: impl Iterator<Item = impl Future<Output = Result<T, Error>>>,
) -> Result<(Vec<T>, Gap), Error> {
    let (mut answers, mut errors) = (Vec::new(), Vec::new());
    for result in join_all(requests).await {
        match result {
            Ok(answer) => answers.push(answer),
            Err(error) => errors.push(error),
        }
    }
    let (failed, asked) = (errors.len(), errors.len() + answers.len());
    match errors.pop() {
        Some(error) if answers.is_empty() => Err(error),
        error => Ok((
            answers,
            error.map(|it| format!("{failed} of {asked} servers did not answer: {}", it.public())),
        )),
    }
}

/// A subject and a queue group name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Group {
    subject: String,
    queue: String,
}

impl Group {
    fn of(sub: &SubDetail) -> Self {
        Self { subject: sub.subject.clone(), queue: sub.queue.clone() }
    }
}

/// The requested keys, each with its look-back period.
type Wanted<K> = HashMap<K, Duration>;

/// A cache for one kind of request.
struct Board<K, T> {
    /// Each key's look-back period and expiry.
    wanted: Mutex<HashMap<K, (Duration, Instant)>>,
    last: tokio::sync::Mutex<Last<K, T>>,
}

impl<K, T> Default for Board<K, T> {
    fn default() -> Self {
        Self { wanted: Mutex::default(), last: tokio::sync::Mutex::new(Last::None) }
    }
}

/// The result of the last request.
enum Last<K, T> {
    None,
    Answer {
        asked: Instant,
        /// When the last server answered or timed out.
        known: Instant,
        at: Timestamp,
        wanted: Wanted<K>,
        told: HashMap<K, T>,
        gap: Gap,
    },
    /// When the last request failed, and why.
    Failed {
        known: Instant,
        reason: Reason,
        message: String,
    },
}

impl<K: Clone + Eq + Hash, T: Clone + Default> Board<K, T> {
    /// The value for a key, and its time. A caller that arrives during a request waits for that result, and joins the
    /// next request if its key was not part of it.
    async fn find(
        &self,
        key: &K,
        back: Duration,
        interval: Duration,
        read: impl AsyncFnOnce(&Wanted<K>) -> Result<(HashMap<K, T>, Gap), Problem>,
    ) -> Result<(Timestamp, T, Gap), Problem> {
        let came = Instant::now();
        self.want(key, back, came + interval * 2);
        let mut last = self.last.lock().await;
        match &*last {
            Last::Answer { asked, known, at, wanted, told, gap }
                if (*known >= came || asked.elapsed() <= (interval / 2).min(ANSWER_AGE_MAX))
                    && wanted.get(key).is_some_and(|so_far| *so_far >= back) =>
            {
                return Ok((*at, told.get(key).cloned().unwrap_or_default(), gap.clone()));
            }
            Last::Failed { known, reason, message } if *known >= came => {
                return Err(Problem::transient(*reason, message.clone()));
            }
            _ => {}
        }
        // Cancellation must not leave a partial result.
        *last = Last::None;
        // The servers that answer do so at once, however long the others are waited for.
        let (asked, at) = (Instant::now(), Timestamp::now());
        let mut wanted = self.wanted(asked);
        // A caller that waited beyond its expiry still needs a value, and a missing one must not read as zero.
        wanted.entry(key.clone()).or_insert(back);
        match read(&wanted).await {
            Ok((mut told, gap)) => {
                let found = told.get(key).cloned().unwrap_or_default();
                told.retain(|key, _| wanted.contains_key(key));
                *last = Last::Answer { asked, known: Instant::now(), at, wanted, told, gap: gap.clone() };
                Ok((at, found, gap))
            }
            Err(problem) => {
                let (reason, message) = (problem.reason(), problem.to_string());
                *last = Last::Failed { known: Instant::now(), reason, message };
                Err(problem)
            }
        }
    }

    fn want(&self, key: &K, back: Duration, until: Instant) {
        let mut wanted = self.wanted.lock();
        let wish = wanted.entry(key.clone()).or_insert((back, until));
        *wish = (wish.0.max(back), wish.1.max(until));
    }

    /// The keys that are requested now.
    fn wanted(&self, now: Instant) -> Wanted<K> {
        let mut wanted = self.wanted.lock();
        wanted.retain(|_, (_, until)| *until > now);
        wanted.iter().map(|(key, (back, _))| (key.clone(), *back)).collect()
    }
}

/// Members of groups at all servers.
async fn members(
    targets: &[Target],
    account: &str,
    wanted: &Wanted<Group>,
) -> Result<(HashMap<Group, Counts>, Gap), Problem> {
    let (answers, gap) = ask_each(targets.iter().map(|target| system::connections(target, account))).await?;
    let mut groups: HashMap<Group, Counts> = HashMap::new();
    for (server, connections) in answers {
        // A leafnode stands for any number of members, and its backlog is that of the link.
        for connection in connections.into_iter().filter(|connection| connection.kind != "Leafnode") {
            let mut counted = HashSet::new();
            for sub in &connection.subscriptions_list_detail {
                let group = Group::of(sub);
                if !wanted.contains_key(&group) {
                    continue;
                }
                // Pending bytes are per connection, not per subscription.
                let pending = if counted.insert(group.clone()) { connection.pending_bytes } else { 0 };
                let member = format!("{server}/{}/{}", connection.cid, sub.sid);
                groups.entry(group).or_default().insert(member, (pending, sub.msgs));
            }
        }
    }
    Ok((groups, gap))
}

/// The members that were disconnected as slow consumers, and how many seconds ago.
/// They come from the servers' closed connections, which `max_closed_clients` limits and a restart loses.
/// Their ages go by the server's clock.
async fn cut_off(
    targets: &[Target],
    account: &str,
    wanted: &Wanted<Group>,
) -> Result<(HashMap<Group, SlowMembers>, Gap), Problem> {
    let furthest = wanted.values().max().copied().unwrap_or_default();
    let ask = targets.iter().map(|target| system::gone(target, account, furthest));
    let (answers, gap) = ask_each(ask).await?;
    let mut groups: HashMap<Group, SlowMembers> = HashMap::new();
    for (server, gone) in answers {
        let slow = gone.iter().filter(|(connection, _)| connection.reason.starts_with(SLOW_REASON));
        for (connection, ago) in slow {
            for sub in &connection.subscriptions_list_detail {
                let group = Group::of(sub);
                if wanted.contains_key(&group) {
                    let slow = groups.entry(group).or_default();
                    slow.insert(format!("{server}/{}", connection.cid), ago.as_secs());
                }
            }
        }
    }
    Ok((groups, gap))
}

/// What is published to subjects at all servers.
async fn published(
    targets: &[Target],
    account: &str,
    wanted: &Wanted<String>,
) -> Result<(HashMap<String, Heard>, Gap), Problem> {
    let subjects: Vec<String> = wanted.keys().cloned().collect();
    let ask = targets.iter().map(|target| system::demand(target, account, &subjects));
    let (answers, gap) = ask_each(ask).await.map_err(|error| match error {
        Error::NoResponders(_) => Problem::transient(
            Reason::ActivationUnsupported,
            "activation requires Myelin servers: remove activation",
        ),
        error => error.into(),
    })?;
    let mut all: HashMap<String, Heard> = HashMap::new();
    for (server, counts) in answers {
        for count in counts {
            let name = format!("{server}/{}/{}", count.subject, count.since.unix_nanos());
            let heard = all.entry(count.subject).or_default();
            if count.error.is_empty() {
                heard.counts.insert(name, i64::try_from(count.published).unwrap_or(i64::MAX));
            } else {
                heard.error = Some(count.error);
            }
        }
    }
    Ok((all, gap))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(60);
    const BACK: Duration = Duration::from_secs(30);

    fn group(queue: &str) -> Group {
        Group { subject: "work".to_owned(), queue: queue.to_owned() }
    }

    /// Reads a group. `asked` counts the requests, and the result shows each one's look-back period.
    async fn find(
        board: &Board<Group, u64>,
        asked: &Mutex<usize>,
        (queue, back, interval): (&str, Duration, Duration),
    ) -> Result<u64, Problem> {
        let read = async |wanted: &Wanted<Group>| {
            *asked.lock() += 1;
            tokio::task::yield_now().await;
            if wanted.contains_key(&group("broken")) {
                return Err(Problem::transient(Reason::Unreachable, "no server"));
            }
            let known = wanted.iter().map(|(group, back)| (group.clone(), back.as_secs()));
            // A server also reports groups that were not requested.
            Ok((std::iter::once((group("stranger"), 1)).chain(known).collect(), None))
        };
        Ok(board.find(&group(queue), back, interval, read).await?.1)
    }

    #[tokio::test]
    async fn one_answer_is_for_all_who_want_something_of_it() {
        let (board, asked) = (Board::default(), Mutex::new(0));
        let ask = |queue, back, interval| find(&board, &asked, (queue, back, interval));
        let queues: Vec<String> = (0..50).map(|number| format!("q{number}")).collect();
        for found in join_all(queues.iter().map(|queue| ask(queue, BACK, INTERVAL))).await {
            assert_eq!(found.unwrap(), 30);
        }
        assert_eq!(*asked.lock(), 2, "the first, and one for all who came meanwhile");
        assert_eq!(ask("q7", BACK / 2, INTERVAL).await.unwrap(), 30);
        assert_eq!(*asked.lock(), 2);
        assert_eq!(ask("q7", BACK * 2, INTERVAL).await.unwrap(), 60, "further back than anybody asked for");
        assert_eq!(ask("stranger", BACK, INTERVAL).await.unwrap(), 30, "nobody wanted it before");
        assert_eq!(ask("stranger", BACK, INTERVAL).await.unwrap(), 30);
        assert_eq!(*asked.lock(), 4);
        assert_eq!(ask("q7", BACK, Duration::ZERO).await.unwrap(), 60, "older than half of no time");
        assert_eq!(*asked.lock(), 5);
    }

    #[tokio::test]
    async fn what_nobody_wants_any_more_is_not_kept() {
        let (board, asked) = (Board::default(), Mutex::new(0));
        let found = find(&board, &asked, ("gone", BACK, Duration::ZERO)).await.unwrap();
        assert_eq!(found, 30, "wanted while it is asked for");
        find(&board, &asked, ("stays", BACK, INTERVAL)).await.unwrap();
        assert_eq!(board.wanted.lock().keys().collect::<Vec<_>>(), [&group("stays")]);
        let Last::Answer { told, .. } = &*board.last.lock().await else { panic!("no answer") };
        assert_eq!(told.keys().collect::<Vec<_>>(), [&group("stays")]);

        let accounts = Accounts::default();
        let one = accounts.of("uid", "A");
        assert!(Arc::ptr_eq(&one, &accounts.of("uid", "A")));
        assert!(!Arc::ptr_eq(&one, &accounts.of("other", "A")));
        drop(one);
        let _other = accounts.of("uid", "B");
        assert_eq!(accounts.0.lock().len(), 1);
    }

    #[tokio::test]
    async fn who_waited_for_an_answer_that_did_not_come_does_not_wait_again() {
        let (board, asked) = (Board::default(), Mutex::new(0));
        let all = join_all((0..9).map(|_| find(&board, &asked, ("broken", BACK, INTERVAL)))).await;
        for found in all {
            let problem = found.unwrap_err();
            assert_eq!((problem.reason(), problem.to_string().as_str()), (Reason::Unreachable, "no server"));
        }
        assert_eq!(*asked.lock(), 1);
        find(&board, &asked, ("broken", BACK, INTERVAL)).await.unwrap_err();
        assert_eq!(*asked.lock(), 2, "who comes later asks again");
    }
}
