//! Handles a page with plain gets, publishes and deletes, while a server lacks the requests for dead letters.
//!
//! A letter is deleted only after its stream has acknowledged the copy. The copy's id depends only on the letter, and the
//! stream remembers the last id of each lane, so an interrupted run is safe to repeat.

use api::error::jetstream::SUBJECT_FULL;
use api::jetstream::dead_letters::{Action, Filter, Group, Page, Summary};
use api::jetstream::request::MsgGet;
use api::jetstream::stream::StoredMessage;
use api::jetstream::{REPLAY_LANE_HEADER, client};
use jetstream::dead_letter::{DeadLetter, Refusal};
use jetstream::stream::check_deletable;

use super::target;
use crate::command::{ApiClient, RequestError};

/// The messages that a page examines.
const EXAMINED_MAX: usize = 64;

pub(super) struct PlainRequests<'a> {
    client: &'a ApiClient,
    /// The stream that stores the letters.
    holder: &'a str,
    lane: u32,
}

impl<'a> PlainRequests<'a> {
    pub(super) fn new(client: &'a ApiClient, holder: &'a str) -> Self {
        Self { client, holder, lane: rand::random() }
    }

    /// The page that a server would answer with. A replay republishes.
    pub(super) async fn page(&self, action: Action, filter: &Filter) -> Result<Page, RequestError> {
        let info = self.client.request(&client::stream_info(self.holder)).await?;
        if action.deletes() && check_deletable(&info.config).is_err() {
            let problem =
                "it does not allow deleting messages; source the letters into a stream that allows deletes";
            return Err(RequestError::Failed(problem.into()));
        }
        let mut page = Page {
            next_seq: filter.start_seq.max(1),
            end_seq: filter.end_seq.unwrap_or(u64::MAX).min(info.state.last_seq),
            republished: action == Action::Replay,
            ..Page::default()
        };
        for _ in 0..EXAMINED_MAX {
            let subject = filter.subject.as_deref().unwrap_or(">");
            let query = MsgGet { seq: page.next_seq, next_by_subj: subject.into(), ..MsgGet::default() };
            let Some(message) = self.get(&query).await?.filter(|own| own.seq <= page.end_seq) else {
                page.next_seq = page.end_seq + 1;
                break;
            };
            page.next_seq = message.seq + 1;
            if let Some(letter) = DeadLetter::of(message)
                && let Some(summary) = letter.select(filter)
            {
                self.handle(action, &letter, summary, &mut page).await?;
            }
            if !page.waiting.is_empty() || filter.limit == Some(page.count) {
                break;
            }
        }
        Ok(page)
    }

    async fn handle(
        &self,
        action: Action,
        letter: &DeadLetter,
        summary: Summary,
        page: &mut Page,
    ) -> Result<(), RequestError> {
        let Summary { seq, stream, consumer, reason, .. } = summary.clone();
        let group = Group { stream, consumer, reason, count: 1, first_seq: seq };
        match action {
            Action::List => page.letters.push(summary),
            Action::Count => _ = group.merge_into(&mut page.groups),
            Action::Discard => self.delete(seq).await?,
            Action::Replay | Action::Republish => match self.republish(letter, &summary).await? {
                Ok(()) => self.delete(seq).await?,
                Err(Refusal::Keep(reason)) => {
                    Group { reason, ..group }.merge_into(&mut page.kept);
                    return Ok(());
                }
                Err(Refusal::Wait(reason)) => {
                    (page.next_seq, page.waiting) =
                        (seq, format!("{}/{}: {reason}", group.stream, group.consumer));
                    return Ok(());
                }
            },
        }
        page.count += 1;
        Ok(())
    }

    /// After an error the copy may be stored, so the run must end before it uses its lane again.
    async fn republish(
        &self,
        letter: &DeadLetter,
        summary: &Summary,
    ) -> Result<Result<(), Refusal>, RequestError> {
        if let Err(refusal) = target::check(self.client, summary, letter.size() as u64).await? {
            return Ok(Err(refusal));
        }
        let keep = |reason: String| Ok(Err(Refusal::Keep(reason)));
        let Ok(block) = str::from_utf8(&letter.stored().hdrs) else {
            return keep("its headers are not UTF-8; replay it once all servers are upgraded".into());
        };
        let (id, lane) = (letter.replay_id(self.holder), self.lane.to_string());
        let fields = block.lines().skip(1).filter_map(|line| line.split_once(':'));
        // The others instruct the stream, for example to purge a subject.
        let own = fields.filter(|(name, _)| {
            !name.to_ascii_lowercase().starts_with("nats-") && *name != REPLAY_LANE_HEADER
        });
        let headers = Vec::from_iter(own.chain([("Nats-Msg-Id", &*id), (REPLAY_LANE_HEADER, &*lane)]));
        let body = letter.stored().data.clone().into();
        match self.client.publish(&summary.stream, &summary.original_subject, &headers, body).await {
            Ok(()) => Ok(Ok(())),
            Err(RequestError::Api(error)) if error.code == 400 || error.description == SUBJECT_FULL => {
                keep(format!("the stream rejects it: {}", error.description))
            }
            Err(error) => Err(error),
        }
    }

    async fn get(&self, query: &MsgGet) -> Result<Option<StoredMessage>, RequestError> {
        let request = client::get_message(self.holder, query);
        match self.client.request(&request).await {
            Err(RequestError::Api(error)) if request.is_absent(&error) => Ok(None),
            found => Ok(found?.message),
        }
    }

    async fn delete(&self, seq: u64) -> Result<(), RequestError> {
        let Err(error) = self.client.request(&client::delete_message(self.holder, seq)).await else {
            return Ok(());
        };
        // A repeated request or another run may have deleted it.
        self.get(&MsgGet { seq, ..MsgGet::default() }).await?.map_or(Ok(()), |_| Err(error))
    }
}
