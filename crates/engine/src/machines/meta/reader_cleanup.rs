//! Deletes the consumers that removed mirrors and sources have left on their origins.
//!
//! An interest stream or work queue keeps its messages for such a consumer. The stream's leader asks once to delete it,
//! but the origin may be offline for days. So the catalogue records the consumer before its reader goes, and the meta
//! leader repeats the request until the origin confirms it. A consumer that a stream uses is never deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::staging;
use api::jetstream::stream::{Retention, StreamSource};
use budget::Backoff;
use jetstream::source::{consumer_names, delete_subject, index_name};
use serde::Deserialize;

use super::context::Context;
use crate::base::host::{Handler, Subscription};
use crate::base::message::{Message, Outbound};
use crate::catalogue::{AbandonedConsumer, Asset, Catalogue, Command};

/// The pauses before the requests. The first leaves time for the one of the stream's leader.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(60));

/// The sources of a stream that have a consumer of their own, each with the subject that deletes it.
fn consumers<'a>(cx: &'a Context, asset: &'a Asset) -> impl Iterator<Item = (&'a StreamSource, Arc<str>)> {
    consumer_names(&asset.config, &asset.account, cx.shared.config.domain.as_deref()).filter_map(
        |(source, name)| Some((source, String::from_utf8_lossy(&delete_subject(source, &name)?).into())),
    )
}

/// The command that has to precede `command`, if that removes mirrors or sources whose consumers may last.
pub(super) fn abandon(cx: &Context, catalogue: &Catalogue, command: &Command) -> Option<Command> {
    let (account, name, kept) = match command {
        Command::Delete { account, name } => (account, &**name, None),
        Command::Update { account, config, .. } => (account, config.name.as_str(), Some(config)),
        _ => return None,
    };
    // The consumers of a staged stream belong to the stream that it is being copied from.
    let asset = catalogue.get(account, name).filter(|asset| !staging::is_staged(&asset.config))?;
    let kept = BTreeSet::from_iter(
        kept.iter().flat_map(|own| own.mirror.iter().chain(&own.sources)).map(index_name),
    );
    let may_last = |source: &StreamSource| {
        source.external.is_some()
            || catalogue
                .get(account, &source.name)
                .is_some_and(|own| own.config.retention != Retention::Limits)
    };
    let removed =
        consumers(cx, asset).filter(|(source, _)| may_last(source) && !kept.contains(&index_name(source)));
    let consumers =
        Vec::from_iter(removed.map(|(_, subject)| AbandonedConsumer { stream: name.into(), subject }));
    (!consumers.is_empty()).then(|| Command::AbandonConsumers { account: Arc::clone(account), consumers })
}

/// The requests of one meta leader, by account and consumer.
#[derive(Default)]
pub(super) struct ReaderCleanup(BTreeMap<(Arc<str>, AbandonedConsumer), Attempts>);

impl ReaderCleanup {
    /// Sends the requests that are due. Returns the commands that forget the consumers which need no more.
    pub(super) fn advance(&mut self, cx: &mut Context, catalogue: &Catalogue) -> Vec<Command> {
        let (mut earlier, mut commands) = (std::mem::take(self), Vec::new());
        for (account, abandoned) in catalogue.abandoned.accounts() {
            let (mut in_use, mut done) = (BTreeMap::<&str, BTreeSet<Arc<str>>>::new(), Vec::new());
            for consumer in abandoned {
                let key = (Arc::clone(account), consumer.clone());
                let mut attempts = earlier.0.remove(&key).unwrap_or_else(|| Attempts::new(cx));
                let mut is_done = attempts.confirmation.0.load(Relaxed);
                if !is_done && attempts.due <= cx.now.monotonic {
                    let used = in_use.entry(&consumer.stream).or_insert_with(|| {
                        let asset = catalogue.get(account, &consumer.stream).into_iter();
                        asset.flat_map(|asset| consumers(cx, asset)).map(|(_, subject)| subject).collect()
                    });
                    is_done = used.contains(&consumer.subject);
                    if !is_done {
                        attempts.request(cx, account, &consumer.subject);
                    }
                }
                if is_done {
                    done.push(consumer.clone());
                    attempts.end(cx, account);
                } else {
                    self.0.insert(key, attempts);
                }
            }
            if !done.is_empty() {
                commands.push(Command::ForgetConsumers { account: Arc::clone(account), consumers: done });
            }
        }
        earlier.end(cx);
        commands
    }

    /// Ends all subscriptions.
    pub(super) fn end(self, cx: &mut Context) {
        self.0.into_iter().for_each(|((account, _), attempts)| attempts.end(cx, &account));
    }
}

struct Attempts {
    count: u32,
    /// The monotonic time of the next one.
    due: Duration,
    /// All share one reply subject, so an answer counts however late it is.
    inbox: Option<(String, Subscription)>,
    confirmation: Arc<Confirmation>,
}

impl Attempts {
    fn new(cx: &Context) -> Self {
        Self { count: 0, due: cx.now.monotonic + PAUSES.first, inbox: None, confirmation: Arc::default() }
    }

    fn request(&mut self, cx: &mut Context, account: &str, subject: &str) {
        let (reply, _) = self.inbox.get_or_insert_with(|| {
            let reply = format!("$JSC.R.{:016x}", cx.outgoing.random());
            let handler = Arc::clone(&self.confirmation);
            let subscription = cx.outgoing.subscribe(account, reply.as_bytes(), None, handler);
            (reply, subscription)
        });
        let request =
            Outbound { reply: Some(reply.as_bytes()), ..Outbound::new(subject.as_bytes(), b"", b"") };
        cx.outgoing.send(account, &request);
        self.due = cx.now.monotonic + PAUSES.delay(self.count);
        self.count = self.count.saturating_add(1);
    }

    fn end(self, cx: &mut Context, account: &str) {
        if let Some((_, subscription)) = self.inbox {
            cx.outgoing.unsubscribe(account, subscription);
        }
    }
}

/// Whether the origin has answered that the consumer does not exist, or no longer does.
#[derive(Default)]
struct Confirmation(AtomicBool);

impl Handler for Confirmation {
    fn deliver(&self, message: &Message<'_>, _client: Option<u64>) -> bool {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Answer {
            success: bool,
            error: Option<ApiError>,
        }
        let body = message.payload.get(message.header_len..).unwrap_or_default();
        let Answer { success, error } = serde_json::from_slice(body).unwrap_or_default();
        let is_gone =
            |error| ErrorCode::CONSUMER_NOT_FOUND.is(&error) || ErrorCode::STREAM_NOT_FOUND.is(&error);
        self.0.fetch_or(success || error.is_some_and(is_gone), Relaxed);
        true
    }
}
