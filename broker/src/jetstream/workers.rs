//! Threads for work that waits for the disk and that nobody's turn should: the jobs of checkpoints.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use parking_lot::Mutex;
use store::stream::{CheckpointJob, Error};

use super::inbox::Inbox;
use super::shard::Input;
use super::slow::Watch;
use crate::base::clock;

/// Threads: enough to keep a disk busy while one waits for it.
const THREADS: usize = 2;
/// Further ones when the server ends, and clients do not wait for the same disk any more: many streams then share the syncs of the file system.
const THREADS_AT_END: usize = 14;

struct Task {
    group: u64,
    inbox: Arc<Inbox>,
    job: CheckpointJob,
}

/// The pool. Its queue is bounded by the number of streams, because each has at most one job out.
#[derive(Debug)]
pub struct Workers {
    queue: Mutex<Option<Sender<Task>>>,
    tasks: Arc<Mutex<Receiver<Task>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    stats: Arc<Stats>,
}

/// Counters of checkpoints, for monitoring.
#[derive(Debug)]
pub struct Stats {
    /// Checkpoints written.
    pub checkpoints: AtomicU64,
    /// Those that took long.
    pub slow: Watch,
}

impl Workers {
    /// Starts the threads.
    pub fn start() -> std::io::Result<Self> {
        let (sender, receiver) = channel();
        let workers = Self {
            queue: Mutex::new(Some(sender)),
            tasks: Arc::new(Mutex::new(receiver)),
            threads: Mutex::default(),
            stats: Arc::new(Stats { checkpoints: AtomicU64::new(0), slow: Watch::new("a checkpoint") }),
        };
        workers.add(THREADS)?;
        Ok(workers)
    }

    fn add(&self, count: usize) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        for _ in 0..count {
            let (tasks, stats) = (Arc::clone(&self.tasks), Arc::clone(&self.stats));
            let name = format!("checkpoint-{}", threads.len());
            threads.push(std::thread::Builder::new().name(name).spawn(move || run(&tasks, &stats))?);
        }
        Ok(())
    }

    /// The server is about to end.
    pub fn hurry(&self) {
        if let Err(error) = self.add(THREADS_AT_END) {
            tracing::debug!("the last checkpoints are taken by fewer threads: {error}");
        }
    }

    /// Counters.
    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    /// Has the job done. The inbox hears of it.
    pub fn checkpoint(&self, group: u64, inbox: Arc<Inbox>, job: CheckpointJob) {
        let task = Task { group, inbox, job };
        if let Some(queue) = &*self.queue.lock() {
            // The threads end only after the queue was closed, which takes it away above.
            let _ = queue.send(task);
        }
    }

    /// Waits until all jobs are done and ends the threads.
    pub fn stop(&self) {
        drop(self.queue.lock().take());
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("a checkpoint thread ended in a panic");
            }
        }
    }
}

fn run(tasks: &Mutex<Receiver<Task>>, stats: &Stats) {
    loop {
        let task = tasks.lock().recv();
        let Ok(Task { group, inbox, job }) = task else { return };
        let began = clock::now();
        // Who waits for it would wait for ever.
        let result = catch_unwind(AssertUnwindSafe(job))
            .unwrap_or_else(|_| Err(Error::Failed { reason: "its checkpoint ended in a panic".to_owned() }));
        let ended = clock::now();
        stats.checkpoints.fetch_add(1, Relaxed);
        stats.slow.took(ended.saturating_duration_since(began), ended);
        inbox.push(Input::CheckpointDone { group, result });
    }
}
