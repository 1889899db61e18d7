//! Long work on a stream, such as a backup, that advances a little in each turn.

use std::time::Duration;

use multiraft::GroupId;

use crate::machines::shard::replicas::Replicas;
use crate::runtime::input::Task;

#[derive(Default)]
pub(crate) struct Tasks(Vec<Scheduled>);

struct Scheduled {
    group: GroupId,
    due: Duration,
    task: Box<dyn Task>,
}

impl Tasks {
    pub(crate) fn push(&mut self, group: GroupId, task: Box<dyn Task>) {
        self.0.push(Scheduled { group, due: Duration::ZERO, task });
    }

    pub(crate) fn contains(&self, group: GroupId) -> bool {
        self.0.iter().any(|scheduled| scheduled.group == group)
    }

    /// Makes all tasks due, because one has new input.
    pub(crate) fn wake(&mut self) {
        self.0.iter_mut().for_each(|scheduled| scheduled.due = Duration::ZERO);
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        self.0.iter().map(|scheduled| scheduled.due).min()
    }

    /// Polls the due tasks, and drops the finished ones.
    pub(crate) fn poll(&mut self, replicas: &mut Replicas) {
        let now = replicas.cx.now;
        self.0.retain_mut(|Scheduled { group, due, task }| {
            if *due > now.monotonic
                || replicas.get(*group).is_some_and(|replica| replica.local.stream.is_applying())
            {
                return true;
            }
            let has_replica = replicas.get(*group).is_some();
            let polled = replicas.with(*group, |replica, cx| {
                let stream = replica.local.is_readable().then_some(&mut replica.local.stream);
                task.poll(stream, &mut *cx.outgoing, now)
            });
            // A task that has panicked ends with its replica.
            let next =
                if has_replica { polled.flatten() } else { task.poll(None, &mut *replicas.cx.outgoing, now) };
            next.map(|next| *due = next).is_some()
        });
    }
}
