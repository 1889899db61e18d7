//! Checks what a restore without a time would do, against every restore point that was ever written.
//!
//! - It uses the newest point, unless it asks, or the stream has stored nothing since the point that it uses.
//! - It names only points with unexpired messages, and only of streams that a fault has harmed.
//! - A point whose messages a fault has taken is kept and named while those cannot have expired. If they outnumber all
//!   that the stream has stored since, the restore does not simply use the newest point.

use std::collections::BTreeMap;

use backup::{Archive, Cluster, Point, PointName, Repository, Selection, StreamDir};
use store::Timestamp;
use store::stream::Message;

use super::restore_points::{now, read};
use crate::cluster::State;
use crate::message::{ACCOUNT, text};
use crate::rule::{Checked, ensure};

pub(super) struct DefaultRestores {
    /// A bucket from which nothing is deleted.
    written: Repository,
    /// The last sequence of each point that has been looked at.
    last_sequences: BTreeMap<(StreamDir, PointName), u64>,
    /// How often a restore would have named an earlier point.
    pub(super) named: u64,
    /// How often it would have asked.
    pub(super) asked: u64,
}

/// What the restore would do with one stream.
struct Choice<'a> {
    point: &'a Point,
    asks: bool,
    /// Its question and notes.
    text: String,
}

impl Choice<'_> {
    fn names(&self, point: PointName) -> bool {
        self.text.contains(&api::Time::from_unix_nanos(point.time.0.into()).to_string())
    }
}

impl DefaultRestores {
    pub(super) fn new(written: Repository) -> Self {
        Self { written, last_sequences: BTreeMap::new(), named: 0, asked: 0 }
    }

    /// `is_intact` tells by its name whether no fault can have taken messages from a stream of the first account.
    pub(super) fn check(
        &mut self,
        cluster: &Cluster,
        time: Timestamp,
        is_intact: impl Fn(&str) -> bool,
    ) -> Checked {
        if now(cluster.lists())?.is_empty() {
            return Ok(());
        }
        let selection = now(Selection::all(cluster, Selection::LATEST, time))?;
        for (number, (account, name, point)) in selection.points.iter().enumerate() {
            let (question, start) = (selection.questions.get(&number), format!("stream {account}/{name} "));
            let notes = selection.notes.iter().filter(|note| note.starts_with(&start));
            let text: String = notes.chain(question).map(String::as_str).collect();
            let may_be_harmed = account != ACCOUNT || !is_intact(name);
            ensure!(text.is_empty() || may_be_harmed, DefaultRestore, "{name} has had no fault: {text}");
            self.named += u64::from(!text.is_empty());
            self.asked += u64::from(question.is_some());
            let choice = Choice { point, asks: question.is_some(), text };
            let points = now(self.written.list(&point.dir))?.points;
            self.check_choice(&choice, &points, time)?;
            self.check_losses(&choice, &points)?;
        }
        Ok(())
    }

    fn open(&self, dir: &StreamDir, name: PointName) -> Checked<Archive> {
        now(Archive::open(&self.written, &Point { dir: dir.clone(), name }))
    }

    fn state(&self, dir: &StreamDir, name: PointName) -> Checked<State> {
        read(&mut self.open(dir, name)?)
    }

    fn last_sequence(&mut self, dir: &StreamDir, name: PointName) -> Checked<u64> {
        let key = (dir.clone(), name);
        if let Some(known) = self.last_sequences.get(&key) {
            return Ok(*known);
        }
        let last = self.open(dir, name)?.manifest.state.last_seq;
        self.last_sequences.insert(key, last);
        Ok(last)
    }

    /// The earlier points that the restore uses or names deserve it.
    fn check_choice(&self, choice: &Choice<'_>, points: &[PointName], time: Timestamp) -> Checked {
        let (Point { dir, name: used }, text) = (choice.point, &choice.text);
        let Some((&newest, earlier)) = points.split_last() else { return Ok(()) };
        if *used != newest {
            let (old, new) = (self.state(dir, *used)?, self.state(dir, newest)?);
            // A point is named after the server's time, which the stream's can be ahead of.
            let last_time = jetstream::timestamp(self.open(dir, *used)?.manifest.state.last_ts);
            let is_later = |own: &&Message| own.sequence > old.last_sequence || own.timestamp > last_time;
            let dropped = new.messages.iter().filter(is_later).filter(|own| !old.messages.contains(own));
            let dropped = dropped.count();
            ensure!(dropped == 0, DefaultRestore, "{used:?} lacks {dropped} messages of {newest:?}: {text}");
        }
        let max_age = self.open(dir, newest)?.manifest.config.max_age.duration();
        let is_live = |own: &Message| {
            max_age.is_zero() || own.timestamp.saturating_add(max_age) > time || has_header(own, "never")
        };
        for name in earlier.iter().filter(|name| name.time != newest.time && choice.names(**name)) {
            let has_live = self.state(dir, *name)?.messages.iter().any(is_live);
            ensure!(has_live, DefaultRestore, "all messages of {name:?} have expired: {text}");
        }
        Ok(())
    }

    /// Only a fault lowers the last sequence, so the messages beyond it are certainly lost.
    fn check_losses(&mut self, choice: &Choice<'_>, points: &[PointName]) -> Checked {
        let (Point { dir, name: used }, text) = (choice.point, &choice.text);
        let Some(&newest) = points.last() else { return Ok(()) };
        let config = self.open(dir, newest)?.manifest.config;
        // A mirror fetches its messages again, and limits may have removed any of them.
        if config.mirror.is_some() || !config.max_age.is_zero() || config.max_msgs > 0 || config.max_bytes > 0
        {
            return Ok(());
        }
        let lasts = points.iter().map(|name| self.last_sequence(dir, *name)).collect::<Checked<Vec<_>>>()?;
        // Of two points with one serial, it is not known which one was continued.
        let is_sole = |at: usize| points.iter().filter(|own| own.serial == points[at].serial).count() == 1;
        for next in (1..points.len()).filter(|at| lasts[*at] < lasts[at - 1] && is_sole(at - 1)) {
            let (before, mut lost) = (points[next - 1], self.state(dir, points[next - 1])?.messages);
            let is_total = lost.iter().all(|own| own.sequence > lasts[next]);
            lost.retain(|own| own.sequence > lasts[next] && !has_header(own, "Nats-TTL"));
            for later in &points[next..] {
                let returned = self.state(dir, *later)?.messages;
                lost.retain(|own| !returned.contains(own));
            }
            if lost.is_empty() || !is_sole(next) {
                continue;
            }
            let count = lost.len() as u64;
            ensure!(choice.names(before), DefaultRestore, "{before:?} has {count} lost messages: {text:?}");
            let competes = is_total && lasts[next..].iter().all(|stored| count > *stored);
            let is_ignored = competes && !choice.asks && *used == newest;
            ensure!(!is_ignored, DefaultRestore, "{newest:?} lacks {count} messages of {before:?}: {text}");
        }
        Ok(())
    }
}

fn has_header(message: &Message, part: &str) -> bool {
    text(&message.headers).contains(part)
}
