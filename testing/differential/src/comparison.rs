//! Applies one sequence to both sides. After each step, the sides must come to rest in the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::join;
use serde_json::{Value, json};

use crate::document::{count, difference, normalise};
use crate::exclusions;
use crate::mode::Mode;
use crate::properties;
use crate::requests::Request;
use crate::session::Session;
use crate::step::{Action, CONSUMERS, LETTERS, RECEIVERS, Step, StreamId, all_streams};
use crate::view::{self, View, origins};

const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(300);
/// The tally's name for steps that were not left out.
const APPLIED: &str = "applied";

#[derive(Debug, Clone)]
pub(crate) struct Difference {
    /// What differs. Shrinking keeps it the same.
    pub(crate) kind: String,
    pub(crate) detail: String,
}

impl Difference {
    /// A side has failed, or has not come to rest.
    pub(crate) fn failure(side: &str, error: &anyhow::Error) -> Self {
        let text = format!("{error:#}");
        let (kind, detail) = text.split_once(": ").unwrap_or((&text, ""));
        Self { kind: format!("{side} side: {kind}"), detail: detail.to_owned() }
    }
}

#[derive(Default)]
pub(crate) struct Outcome {
    /// The steps that were applied, up to the one that showed the difference.
    pub(crate) steps: Vec<Step>,
    pub(crate) difference: Option<Difference>,
    /// Steps by the reason for leaving them out.
    pub(crate) tally: BTreeMap<&'static str, usize>,
}

pub(crate) struct Comparison<'a> {
    pub(crate) mode: Mode,
    /// How long the sides may disagree.
    pub(crate) patience: Duration,
    pub(crate) remaining: std::slice::Iter<'a, Step>,
    /// A session per account.
    pub(crate) tested: Vec<Session>,
    pub(crate) expected: Vec<Session>,
    pub(crate) view: View,
    pub(crate) outcome: Outcome,
}

impl Comparison<'_> {
    /// Runs up to the next disturbance. Returns false at the end of the sequence, or at a difference.
    pub(crate) async fn advance(&mut self) -> bool {
        if self.outcome.difference.is_some() {
            return false;
        }
        self.run_phase().await.unwrap_or_else(|difference| {
            self.outcome.difference = Some(difference);
            false
        })
    }

    async fn run_phase(&mut self) -> Result<bool, Difference> {
        if self.mode == Mode::Migrate {
            self.take_repeats().await.map_err(tested_failure)?;
        }
        if !self.view.0.is_empty() {
            let before = self.view.clone();
            if self.mode.loses_memory() {
                self.forget_lost_state();
            }
            self.agree_on_all().await?;
            if self.mode == Mode::Memory {
                properties::check_configurations_kept(&before, &self.view).map_err(tested_failure)?;
            }
        }
        while let Some(step) = self.remaining.next() {
            if step.action == Action::Disturb {
                self.outcome.steps.push(step.clone());
                return Ok(true);
            }
            self.apply(step.clone()).await?;
        }
        self.agree_on_all().await.map(|()| false)
    }

    /// After a restart, a copy in memory reads its origins again, and a consumer answers no ack of a forgotten delivery.
    fn forget_lost_state(&mut self) {
        for ((account, name), stream) in &self.view.0 {
            let is_lost = stream["config"]["storage"] == "memory";
            let is_reset =
                |consumer: &&str| is_lost || stream["consumers"][consumer]["config"]["mem_storage"] == true;
            for session in [&mut self.tested[*account], &mut self.expected[*account]] {
                for (origin, _) in origins(*account, &stream["config"]).filter(|_| is_lost) {
                    // A source of an interest stream or work queue has a durable consumer, which keeps its position.
                    if *name == 'M' || self.view.stream(origin)["config"]["retention"] == "limits" {
                        session.positions.remove(&(*name, origin.1));
                    }
                }
                for consumer in CONSUMERS.into_iter().filter(is_reset) {
                    session.worker(*name, consumer).unacknowledged.clear();
                }
            }
        }
    }

    async fn agree_on_all(&mut self) -> Result<(), Difference> {
        self.agree(&all_streams().collect(), true).await?;
        for id in self.view.0.keys().filter(|id| id.1 == 'S') {
            let messages = view::messages(&mut self.tested[id.0], id.1).await.map_err(tested_failure)?;
            properties::check_sourced_once(*id, &messages, &self.outcome.steps).map_err(tested_failure)?;
        }
        Ok(())
    }

    async fn take_repeats(&mut self) -> Result<()> {
        for ((account, name), stream) in &self.view.0 {
            for consumer in CONSUMERS {
                self.tested[*account].take_repeats(*name, consumer, &stream["consumers"][consumer]).await?;
            }
        }
        Ok(())
    }

    async fn apply(&mut self, mut original: Step) -> Result<(), Difference> {
        exclusions::adapt(self.mode, &mut original);
        let stream = self.view.stream(original.stream);
        let step = &original.resolve(count(&stream["state"]["last_seq"]));
        let reason = exclusions::reason(self.mode, step, &self.view, &self.outcome.steps);
        *self.outcome.tally.entry(reason.unwrap_or(APPLIED)).or_default() += 1;
        if reason.is_some() {
            return Ok(());
        }
        self.outcome.steps.push(original);
        let dropped = exclusions::dropped_fields(self.mode, &self.outcome.steps);
        let request = Request { step, number: self.outcome.steps.len(), stream, replicas: 1 };
        let tested = Request { replicas: self.mode.replicas(), ..request }.send(&mut self.tested);
        let answer = compare(&dropped, "answer", join(tested, request.send(&mut self.expected)).await)?;
        properties::check_replayed(step, &answer, &self.view).map_err(tested_failure)?;

        let mut affected = BTreeSet::from_iter(self.view.copies(step.stream).chain([step.stream]));
        for config in [&stream["config"], &json!(step.fields)] {
            affected.extend(origins(step.stream.0, config).map(|(origin, _)| origin));
        }
        // A step on any stream may store a dead letter, and a replay may reach any stream.
        let is_replay = step.action == Action::DeadLetters && step.target == "replay";
        affected.extend(self.view.0.keys().filter(|id| is_replay || **id == LETTERS));
        self.agree(&affected, false).await
    }

    /// Polls the streams until the sides agree, and makes that the view.
    async fn agree(&mut self, streams: &BTreeSet<StreamId>, with_messages: bool) -> Result<(), Difference> {
        let (started, mut pause) = (Instant::now(), POLL_MIN);
        let dropped = exclusions::dropped_fields(self.mode, &self.outcome.steps);
        let mut agreed = loop {
            let is_last = started.elapsed() > self.patience;
            let tested = read(&mut self.tested, streams, with_messages);
            match compare(&dropped, "", join(tested, read(&mut self.expected, streams, with_messages)).await)
            {
                Ok(agreed) => break agreed,
                Err(difference) if is_last => return Err(difference),
                Err(_) => tokio::time::sleep(pause).await,
            }
            pause = (pause * 3).min(POLL_MAX);
        };
        for id in streams {
            self.view.0.insert(*id, agreed[label(*id)].take());
            for session in [&mut self.tested[id.0], &mut self.expected[id.0]] {
                RECEIVERS.iter().for_each(|name| session.worker(id.1, name).forget_compared());
            }
        }
        self.view.0.retain(|_, stream| !stream.is_null());
        Ok(())
    }
}

fn tested_failure(error: anyhow::Error) -> Difference {
    Difference::failure("tested", &error)
}

fn label((account, name): StreamId) -> String {
    format!("{name}{account}")
}

/// Reads copies before their origins, which their acks change, and the dead letters last.
async fn read(sessions: &mut [Session], streams: &BTreeSet<StreamId>, with_messages: bool) -> Result<Value> {
    let mut all = json!({});
    for id in streams.iter().rev().filter(|id| **id != LETTERS).chain(streams.get(&LETTERS)) {
        let mut stream = view::read(sessions, *id).await?;
        if with_messages && !stream.is_null() {
            stream["messages"] = view::messages(&mut sessions[id.0], id.1).await?;
        }
        all[label(*id)] = stream;
    }
    Ok(all)
}

fn compare(
    dropped: &[&str],
    what: &str,
    (tested, expected): (Result<Value>, Result<Value>),
) -> Result<Value, Difference> {
    let mut tested = tested.map_err(tested_failure)?;
    let mut expected = expected.map_err(|error| Difference::failure("expected", &error))?;
    normalise(&mut tested, dropped);
    normalise(&mut expected, dropped);
    let Some((path, detail)) = difference(&tested, &expected) else { return Ok(expected) };
    // The numbers of pulls change when steps are dropped.
    let kind = format!("{what}{}", path.replace(|letter: char| letter.is_ascii_digit(), ""));
    Err(Difference { kind, detail: format!("{detail} (at {what}{path})") })
}
