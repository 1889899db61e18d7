//! `BACKUP.CREATE`: makes every leader upload its stream now, then keeps that state under a name.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use api::jetstream::backup::{Create, Created, State};
use backup::{Error, Hold};
use store::Timestamp;

use super::context::Context;
use super::lists::Lists;
use super::survey::Surveys;
use crate::base::clock::api_time;

const FIRST_POLL: Duration = Duration::from_millis(50);
const LAST_POLL: Duration = Duration::from_secs(2);

pub(super) struct Creation<'a> {
    pub(super) cx: &'a Context,
    pub(super) lists: &'a Lists,
    pub(super) surveys: &'a Surveys,
    pub(super) request: &'a Create,
    pub(super) status: &'a RefCell<Created>,
}

impl Creation<'_> {
    /// Runs until the backup is complete.
    pub(super) async fn run(&self) {
        self.status.borrow_mut().cluster_id = self.cx.cluster.id.to_string();
        for failures in 1.. {
            match self.attempt().await {
                Ok(hold) => {
                    let mut status = self.status.borrow_mut();
                    (status.state, status.message) = (State::Completed, String::new());
                    (status.time, status.kept_until) =
                        (Some(api_time(hold.time)), Some(api_time(hold.until)));
                    return;
                }
                Err(error) => self.status.borrow_mut().message = error.to_string(),
            }
            self.cx.back_off(failures).await;
        }
    }

    async fn attempt(&self) -> Result<Hold, Error> {
        let (cx, Create { name, keep_for }) = (self.cx, self.request);
        if let Some(hold) = cx.cluster.hold(name, cx.now().wall).await? {
            return Ok(hold);
        }
        let (groups, time) = self.flush().await;
        let mut streams = self.lists.current_streams();
        streams.retain(|stream| groups.contains(&stream.group));
        self.lists.write(time, streams).await?;
        let until = time.saturating_add(keep_for.duration().max(cx.settings.retention));
        self.lists.sweep_by(until);
        let hold = cx.cluster.write_hold(name, time, until).await?;
        tracing::info!("JetStream has created backup {name:?}");
        Ok(hold)
    }

    /// Waits until the streams that exist now are saved or deleted. Returns the saved ones, and a time that is no
    /// earlier than their points on any server's clock.
    async fn flush(&self) -> (BTreeSet<u64>, Timestamp) {
        let groups =
            || self.cx.active_streams().into_iter().map(|entry| entry.group.0).collect::<BTreeSet<_>>();
        let (mut wanted, mut saved, mut time) = (groups(), BTreeSet::new(), self.cx.now().wall);
        let mut delay = FIRST_POLL;
        self.surveys.flush();
        loop {
            let reports = self.surveys.run().await;
            for report in &reports {
                saved.extend(
                    report.saved.iter().filter(|(.., is_flushed)| *is_flushed).map(|(group, ..)| group.0),
                );
                time = time.max(Timestamp(report.time));
            }
            wanted = &wanted & &groups();
            let done = wanted.intersection(&saved).count();
            self.status.replace_with(|status| Created {
                streams: wanted.len() as u64,
                streams_done: done as u64,
                message: self.surveys.errors(&reports).into_iter().next().unwrap_or_default(),
                ..status.clone()
            });
            if done == wanted.len() {
                return (saved, time.max(self.cx.now().wall));
            }
            self.cx.sleep(delay).await;
            delay = LAST_POLL.min(2 * delay);
        }
    }
}
