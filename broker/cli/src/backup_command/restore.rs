//! `myelin backup restore`.

use std::time::Duration;

use api::jetstream::backup::{Restore, Restored, State};

use super::error::Error;
use super::options;
use super::servers::{POLL_PAUSE, Servers};
use crate::command::output::{Progress, counted, printable, size};
use crate::command::print;

const CANCEL_WITHIN: Duration = Duration::from_secs(10);

pub(super) struct Restoration<'a> {
    servers: &'a Servers,
    request: Restore,
    no_wait: bool,
    /// The latest answer.
    status: Restored,
}

impl<'a> Restoration<'a> {
    pub(super) fn new(servers: &'a Servers, options: &options::Restore) -> Self {
        let request = Restore {
            id: options.id.clone().unwrap_or_else(|| format!("cli-{:016x}", rand::random::<u64>())),
            time: options.moment.time,
            backup: options.moment.backup.clone().unwrap_or_default(),
            source_cluster_id: options.cluster_id.map(|id| id.to_string()).unwrap_or_default(),
            bootstrap: options.from_other_cluster,
            streams: options.streams.clone(),
            newest: false,
            cancel: false,
        };
        Self { servers, request, no_wait: options.no_wait, status: Restored::default() }
    }

    pub(super) async fn run(&mut self) -> Result<(), Error> {
        let (mut progress, mut awaited) = (Progress::new(), Vec::new());
        loop {
            let status = self.servers.request("RESTORE", &self.request).await;
            self.accept(status.map_err(|error| self.failure(&error.to_string()))?);
            let Restored { state, streams, existing, message, .. } = &self.status;
            let names = printable(&existing.join(", "));
            match state {
                State::Completed => {
                    print(&format!("Restored {}.", counted(*streams, "stream")));
                    if !message.is_empty() {
                        print(&format!("Note: {}", printable(message)));
                    }
                    return Ok(());
                }
                State::Failed => return Err(self.failure(message)),
                State::Waiting if self.no_wait => {
                    let reason = format!(
                        "these streams exist: {names}; delete them, or use --stream ACCOUNT/NAME=COPY"
                    );
                    return self.cancel(&reason).await;
                }
                State::Waiting if *existing != awaited => {
                    print(&format!("Waiting for these streams to be deleted: {names}. Ctrl-C cancels."));
                    awaited.clone_from(existing);
                }
                State::Waiting => {}
                State::Running => progress.show(self.progress()),
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    /// Stops the restore on the servers, and fails with the reason.
    pub(super) async fn cancel(&self, reason: &str) -> Result<(), Error> {
        let request = Restore { cancel: true, ..self.request.clone() };
        let answer = self.servers.request::<Restored>("RESTORE", &request);
        if !matches!(tokio::time::timeout(CANCEL_WITHIN, answer).await, Ok(Ok(_))) {
            print("The servers did not confirm the cancellation. They stop the restore within five minutes.");
        }
        Err(self.failure(reason))
    }

    /// Fixes the cluster and the time once they are known, so that a new meta leader continues with the same.
    fn accept(&mut self, status: Restored) {
        if !status.source_cluster_id.is_empty() {
            if self.status.source_cluster_id.is_empty() {
                let (id, streams) = (&self.request.id, counted(status.streams, "stream"));
                let time = status.time.map(|time| format!(" as of {time}")).unwrap_or_default();
                print(&format!("Restore {id}: {streams} of cluster {}{time}", status.source_cluster_id));
                if !status.skipped.is_empty() {
                    print(&format!(
                        "Skipped, with no restore point yet: {}",
                        printable(&status.skipped.join(", "))
                    ));
                }
            }
            self.request.source_cluster_id.clone_from(&status.source_cluster_id);
            self.request.time = status.time.filter(|_| self.request.backup.is_empty());
            self.status = status;
        } else {
            self.status = Restored { state: status.state, message: status.message, ..self.status.clone() };
        }
    }

    fn progress(&self) -> String {
        let Restored { streams, streams_done, current, bytes, bytes_done, message, .. } = &self.status;
        let mut line = format!("Restored {streams_done} of {streams} streams");
        if !current.is_empty() {
            line += &format!("; {current}: {} of {}", size(*bytes_done), size(*bytes));
        }
        if !message.is_empty() {
            line += &format!("; retrying: {message}");
        }
        line
    }

    fn failure(&self, reason: &str) -> Error {
        let (Restored { streams, streams_done, .. }, reason) = (&self.status, printable(reason));
        if *streams_done == 0 {
            return Error::Failed(reason);
        }
        let time = self.request.time.map(|time| format!(" --time {time}")).unwrap_or_default();
        Error::Failed(format!(
            "{reason}\nRestored {streams_done} of {streams} streams. To continue, repeat the command with --id {}{time}",
            self.request.id
        ))
    }
}
