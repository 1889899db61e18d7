//! `PROBLEMS`: collects the problems of an account, as far as the user may read the infos that show them. A user of
//! the system account gets those of all accounts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::ApiError;
use api::jetstream::health::{Kind, Problem, Problems, Severity, Totals};
use api::jetstream::publish_scope::PublishScope;
use api::jetstream::stream::StreamInfo;

use super::context::Ctx;
use crate::directory::AccountEntry;

/// Problems in a response.
const PROBLEMS_MAX: usize = 500;
/// A problem's size in JSON without its texts.
const PROBLEM_BYTES: usize = 96;

pub(super) struct Survey {
    /// It covers all accounts, so each problem names its own.
    is_of_all: bool,
    scopes: Vec<PublishScope>,
    problems: BTreeSet<Problem>,
    /// The problem of each offline server, with the number of its streams.
    offline: BTreeMap<String, u64>,
    totals: Totals,
    is_complete: bool,
    /// Half of `max_payload`, which leaves room for escapes.
    bytes_max: usize,
}

/// A request from another server always has a scope. One without gets no rights.
fn scopes(ctx: &Ctx) -> Vec<PublishScope> {
    let scopes = PublishScope::read_all(&ctx.request.message.headers);
    let is_known = ctx.request.connection.is_some() || !scopes.is_empty();
    if is_known { scopes } else { vec![PublishScope::default()] }
}

/// The names of an account's streams.
type AccountStreams = (Arc<AccountEntry>, Vec<String>);

impl Survey {
    /// Also returns the streams to ask, by account.
    pub(super) fn begin(ctx: &Ctx) -> (Self, Vec<AccountStreams>) {
        let is_of_all = ctx.request.account.is_system;
        let mut survey = Self {
            is_of_all,
            scopes: if is_of_all { Vec::new() } else { scopes(ctx) },
            problems: BTreeSet::new(),
            offline: BTreeMap::new(),
            totals: Totals::default(),
            is_complete: true,
            bytes_max: ctx.shared.settings.load().limits.payload_max / 2,
        };
        let view = ctx.shared.cluster.load();
        if ctx.shared.config.clustered
            && !view.meta_leader.is_some_and(|node| node == view.node || view.is_online(node))
        {
            let detail =
                "Streams cannot be created, changed or listed. Start or reconnect a majority of the servers.";
            survey.add_gap(Severity::Critical, Kind::NoMetaLeader, ("", String::new()), detail.into());
        }
        let mut accounts =
            if is_of_all { ctx.shared.directory.entries() } else { vec![Arc::clone(&ctx.request.account)] };
        accounts.retain(|own| !is_of_all || own.is_enabled() || !own.streams.read().is_empty());
        let streams = accounts
            .into_iter()
            .map(|account| (Arc::clone(&account), survey.add_account(&account)))
            .collect();
        (survey, streams)
    }

    /// Returns the streams that the user may see.
    fn add_account(&mut self, account: &AccountEntry) -> Vec<String> {
        if self.permits("INFO") {
            let problems = jetstream::problems::of_account(&account.stats(String::new()));
            problems.into_iter().for_each(|problem| self.insert(&account.name, problem));
        }
        let (all, may_list) = (account.sorted(), self.permits("STREAM.LIST"));
        let mut names = Vec::from_iter(all.iter().map(|stream| stream.name.to_string()));
        names.retain(|name| may_list || self.permits(&format!("STREAM.INFO.{name}")));
        if names.len() < all.len() || !self.permits("INFO") {
            let detail = "The user may not read everything, or asks through a leafnode or a renamed import.";
            self.add_gap(Severity::Info, Kind::Unchecked, (&account.name, String::new()), detail.into());
        }
        names
    }

    fn permits(&self, path: &str) -> bool {
        self.scopes.iter().all(|scope| scope.permits_request(path))
    }

    pub(super) fn add(&mut self, account: &str, name: String, answer: Result<Box<StreamInfo>, ApiError>) {
        let StreamInfo { config, state, health, .. } = match answer {
            Ok(info) => *info,
            Err(error) => {
                return self.add_gap(
                    Severity::Critical,
                    Kind::Unavailable,
                    (account, name),
                    error.description,
                );
            }
        };
        let Some(mut health) = health else {
            return self.add_gap(
                Severity::Info,
                Kind::Unchecked,
                (account, name),
                "Its leader has not answered.".into(),
            );
        };
        if state.consumer_count > 0 && !self.permits(&format!("CONSUMER.LIST.{name}")) {
            health.problems.retain(|own| {
                own.consumer.is_empty() || self.permits(&format!("CONSUMER.INFO.{name}.{}", own.consumer))
            });
            (health.totals, self.is_complete) = (Totals::default(), false);
        }
        self.totals.add(Totals {
            streams: 1,
            replicated: (config.num_replicas > 1).into(),
            messages: state.messages,
            bytes: state.bytes,
            ..health.totals
        });
        for problem in health.problems {
            self.is_complete &= !matches!(problem.kind, Kind::NoLeader | Kind::Unchecked);
            match problem.kind {
                Kind::ReplicaOffline => *self.offline.entry(problem.detail).or_default() += 1,
                _ => self.insert(account, problem),
            }
        }
    }

    /// Adds a problem because of which something was not checked.
    fn add_gap(&mut self, severity: Severity, kind: Kind, (account, stream): (&str, String), detail: String) {
        self.is_complete = false;
        self.insert(account, Problem { severity, kind, stream, detail, ..Problem::default() });
    }

    fn insert(&mut self, account: &str, problem: Problem) {
        let account = if self.is_of_all { account.to_owned() } else { String::new() };
        self.problems.insert(Problem { account, ..problem });
        if self.problems.len() > PROBLEMS_MAX {
            self.problems.pop_last();
            self.totals.omitted += 1;
        }
    }

    pub(super) fn finish<'a>(mut self, silent: impl Iterator<Item = (&'a str, String)>) -> Problems {
        silent.for_each(|stream| {
            self.add_gap(Severity::Warning, Kind::Unchecked, stream, "It did not answer in time.".into())
        });
        for (detail, streams) in std::mem::take(&mut self.offline) {
            let detail = format!("{detail} Streams with one replica fewer: {streams}.");
            self.insert(
                "",
                Problem {
                    severity: Severity::Warning,
                    kind: Kind::ReplicaOffline,
                    detail,
                    ..Problem::default()
                },
            );
        }
        let (found, mut bytes) = (self.problems.len(), 0);
        let problems = Vec::from_iter(self.problems.into_iter().take_while(|own| {
            let size =
                PROBLEM_BYTES + own.account.len() + own.stream.len() + own.consumer.len() + own.detail.len();
            bytes += size;
            bytes <= self.bytes_max.max(size)
        }));
        self.totals.omitted += (found - problems.len()) as u64;
        Problems { complete: self.is_complete, totals: self.totals, problems }
    }
}
