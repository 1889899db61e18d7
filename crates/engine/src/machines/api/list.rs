//! Requests about a whole account: its usage, its stream names, and infos gathered from all stream leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::health::HEADER_BLOCK;
use api::jetstream::request::{StreamList, StreamNames};
use api::jetstream::response::{self, LIST_LIMIT, NAMES_LIMIT, Paged};
use api::jetstream::stream::StreamInfo;
use jetstream::request::{HealthDetail, Request, Response};

use super::context::{Ctx, plain_info};
use super::problems::Survey;
use super::stream::info_of;
use crate::base::host::{Lane, Now, Outgoing};
use crate::base::message::Inbound;
use crate::directory::AccountEntry;
use crate::peer::frame::{ApiFrame, Body};
use crate::peer::request::{ApiRequest, Itinerary, Stage};
use crate::runtime::frames;
use crate::runtime::input::{Join, ShardInput};

/// Streams that have not answered by then are listed as missing.
const GATHER_WITHIN: Duration = Duration::from_secs(4);
/// Lists that are gathered at a time. Each has up to 256 requests in flight.
const LISTS_MAX: usize = 1024;
/// Unanswered requests of an account's lists at which its next list waits. Lists that all began at once would
/// share the shards until each had run out of time.
const ITEMS_MAX: usize = 2048;

/// Answers once the local shards have applied what the account sent before.
pub(super) fn account_info(ctx: Ctx, outgoing: &mut Outgoing) {
    let (shared, account) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.request.account));
    let join = Join::new(ctx.then(|ctx, outgoing, _| {
        let mut stats = ctx.request.account.stats(ctx.shared.domain());
        let (total, errors) = ctx.shared.counters.api_totals.remote(&ctx.request.account.name);
        stats.api.total += total;
        stats.api.errors += errors;
        ctx.answer(outgoing, Ok(response::AccountInfo { stats: Some(stats) }));
    }));
    shared.mailboxes.shards.broadcast(|shard| {
        shard.lock().push_request(ShardInput::Settle(Some(Arc::clone(&account)), join.part()));
    });
    join.finish(outgoing);
}

pub(super) fn stream_names(ctx: Ctx, outgoing: &mut Outgoing) {
    let result = ctx.lax_body::<StreamNames>().map(|body| {
        let (page, streams) = select(&ctx, body.offset, NAMES_LIMIT, &body.subject);
        response::StreamNames { page, streams }
    });
    ctx.answer(outgoing, result);
}

/// One page of stream names, limited to streams that overlap `subject` if it is given.
fn select(ctx: &Ctx, offset: i64, limit: i64, subject: &str) -> (Paged, Vec<String>) {
    let mut streams = ctx.request.account.sorted();
    if !subject.is_empty() {
        let overlaps = |own: &String| subject::overlaps(own.as_bytes(), subject.as_bytes());
        streams.retain(|stream| stream.config().subjects.iter().any(overlaps));
    }
    let total = streams.len() as i64;
    let offset = offset.clamp(0, total);
    let page = streams.iter().skip(offset as usize).take(limit as usize);
    (Paged { total, offset, limit }, page.map(|stream| stream.name.to_string()).collect())
}

/// The `STREAM.LIST` and `PROBLEMS` requests in progress, oldest first.
#[derive(Default)]
pub(super) struct Lists {
    /// By the id of the list's first account. Each further account has the next id.
    open: BTreeMap<u64, List>,
    last_id: u64,
}

struct List {
    ctx: Ctx,
    deadline: Duration,
    accounts: Vec<Arc<AccountEntry>>,
    /// Streams, each with the index of its account.
    unasked: std::vec::IntoIter<(usize, String)>,
    waiting: BTreeSet<(usize, String)>,
    answer: Answer,
}

enum Answer {
    Streams(response::StreamList),
    Problems(Survey),
}

impl List {
    /// Asks further streams, so that a page of them is unanswered.
    fn ask(&mut self, list: u64) {
        let Ctx { shared, request, .. } = &self.ctx;
        let (node, now) = (shared.cluster.load().node, shared.host.now().monotonic);
        for (at, name) in self.unasked.by_ref().take(LIST_LIMIT as usize - self.waiting.len()) {
            self.waiting.insert((at, name.clone()));
            let stage = Stage::ListItem { name, node, list: list + at as u64 };
            let path = if request.is_health_check() { request.itinerary.path.clone() } else { String::new() };
            let itinerary = Itinerary { path, stage: stage.clone(), ..Itinerary::default() };
            let headers = if self.ctx.wants_health() { HEADER_BLOCK } else { "" }.into();
            let item = ApiRequest::new(
                Arc::clone(&self.accounts[at]),
                itinerary,
                Inbound { headers, ..Inbound::default() },
                now,
            );
            Ctx::new(Arc::clone(shared), item).advance(stage);
        }
    }

    fn finish(mut self, outgoing: &mut Outgoing) {
        match self.answer {
            Answer::Streams(mut answer) => {
                self.waiting.extend(answer.offline.keys().map(|name| (0, name.clone())));
                answer.missing = self.waiting.into_iter().map(|(_, name)| name).collect();
                answer.streams.sort_by(|a, b| a.config.name.cmp(&b.config.name));
                self.ctx.answer(outgoing, Ok(answer));
            }
            Answer::Problems(survey) => {
                let silent = self.waiting.into_iter().chain(self.unasked);
                self.ctx.answer(
                    outgoing,
                    Ok(survey.finish(silent.map(|(at, name)| (&*self.accounts[at].name, name)))),
                )
            }
        }
    }
}

impl Lists {
    pub(super) fn begin(&mut self, ctx: Ctx, outgoing: &mut Outgoing, now: Now) {
        if self.open.len() >= LISTS_MAX || self.unanswered_items(&ctx) >= ITEMS_MAX {
            return ctx.retry();
        }
        let (answer, streams) = if ctx.request.is_health_check() {
            let (survey, streams) = Survey::begin(&ctx);
            (Answer::Problems(survey), streams)
        } else {
            let (page, names) = match ctx.lax_body::<StreamList>() {
                Ok(body) => select(&ctx, body.offset, LIST_LIMIT, &body.subject),
                Err(error) => return ctx.answer::<response::StreamList>(outgoing, Err(error)),
            };
            let answer = Answer::Streams(response::StreamList { page, ..response::StreamList::default() });
            (answer, vec![(Arc::clone(&ctx.request.account), names)])
        };
        let (accounts, names): (Vec<_>, Vec<_>) = streams.into_iter().unzip();
        let unasked = names
            .into_iter()
            .enumerate()
            .flat_map(|(at, names)| names.into_iter().map(move |name| (at, name)));
        // Ids follow the clock, so that late answers to an earlier process match nothing.
        let id = (self.last_id + 1).max(now.wall.0.unsigned_abs());
        self.last_id = id + accounts.len() as u64;
        let mut list = List {
            ctx,
            deadline: now.monotonic + GATHER_WITHIN,
            accounts,
            unasked: Vec::from_iter(unasked).into_iter(),
            waiting: BTreeSet::new(),
            answer,
        };
        list.ask(id);
        if list.waiting.is_empty() {
            list.finish(outgoing);
        } else {
            self.open.insert(id, list);
        }
    }

    fn unanswered_items(&self, ctx: &Ctx) -> usize {
        let is_own = |list: &&List| Arc::ptr_eq(&list.ctx.request.account, &ctx.request.account);
        self.open.values().filter(is_own).map(|list| list.waiting.len()).sum()
    }

    pub(super) fn receive(
        &mut self,
        outgoing: &mut Outgoing,
        id: u64,
        name: String,
        info: Result<Box<StreamInfo>, ApiError>,
    ) {
        let Some((&first, list)) = self.open.range_mut(..=id).next_back() else { return };
        let Some((at, name)) = list.waiting.take(&((id - first) as usize, name)) else { return };
        match (&mut list.answer, info) {
            (_, Err(error)) if ErrorCode::STREAM_NOT_FOUND.is(&error) => {}
            (Answer::Problems(survey), info) => survey.add(&list.accounts[at].name, name, info),
            (Answer::Streams(answer), Ok(info)) => answer.streams.push(*info),
            (Answer::Streams(answer), Err(error)) => drop(answer.offline.insert(name, error.description)),
        }
        list.ask(first);
        if list.waiting.is_empty()
            && let Some(list) = self.open.remove(&first)
        {
            list.finish(outgoing);
        }
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.open.first_key_value().map(|(_, list)| list.deadline)
    }

    pub(super) fn expire(&mut self, outgoing: &mut Outgoing, now: Now) {
        while let Some(oldest) = self.open.first_entry().filter(|entry| entry.get().deadline <= now.monotonic)
        {
            oldest.remove().finish(outgoing);
        }
    }
}

/// Answers a `Stage::ListItem` on the stream's leader.
pub(super) fn item(ctx: Ctx, outgoing: &mut Outgoing, name: &str) {
    let answer = |ctx, outgoing: &mut Outgoing, result: Result<Response, ApiError>| {
        send_item(ctx, outgoing, result.map(|response| Box::new(info_of(response).unwrap_or_default())));
    };
    match ctx.stream(name) {
        Err(error) => send_item(ctx, outgoing, Err(error)),
        // A read barrier would wake every idle Raft group, and a stream that is stuck would not answer.
        Ok(stream) if ctx.request.is_health_check() => ctx.glance(
            stream.group,
            Request::WithHealth(Box::new(plain_info()), HealthDetail::Consumers),
            answer,
        ),
        Ok(stream) => ctx.ask_then(&stream, plain_info(), answer),
    }
}

pub(super) fn send_item(ctx: Ctx, outgoing: &mut Outgoing, info: Result<Box<StreamInfo>, ApiError>) {
    if let Stage::ListItem { name, node, list } = ctx.request.itinerary.stage {
        let frame = Body::Api(Box::new(ApiFrame::ListItem { list, name, info }));
        frames::send(&ctx.shared, outgoing, node, Lane::Account(&ctx.request.account.name), frame, b"");
    }
}
