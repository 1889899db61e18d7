//! A thread pool for the engine's disk jobs. The engine bounds their number.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use engine::Job;
use parking_lot::Mutex;

use super::threads;

/// Added at shutdown, when no client competes for the disk and many streams can share its syncs.
const SHUTDOWN_THREADS: usize = 14;

pub(super) struct Workers {
    name: &'static str,
    sender: Mutex<Option<Sender<Job>>>,
    jobs: Arc<Mutex<Receiver<Job>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Workers {
    pub(super) fn start(name: &'static str, threads: usize) -> std::io::Result<Self> {
        let (sender, receiver) = channel();
        let workers = Self {
            name,
            sender: Mutex::new(Some(sender)),
            jobs: Arc::new(Mutex::new(receiver)),
            threads: Mutex::default(),
        };
        workers.add(threads)?;
        Ok(workers)
    }

    fn add(&self, count: usize) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        for _ in 0..count {
            let (jobs, name) = (Arc::clone(&self.jobs), format!("{}-{}", self.name, threads.len()));
            let next = move || jobs.lock().recv().ok();
            threads.push(threads::spawn_vital(name, || std::iter::from_fn(next).for_each(|job| job()))?);
        }
        Ok(())
    }

    /// Adds threads for the last checkpoints.
    pub(super) fn hurry(&self) {
        if let Err(error) = self.add(SHUTDOWN_THREADS) {
            tracing::debug!("cannot start a thread for the shutdown checkpoints: {error}");
        }
    }

    pub(super) fn spawn(&self, job: Job) {
        if let Some(sender) = &*self.sender.lock() {
            // The receiver lives as long as the pool.
            let _ = sender.send(job);
        }
    }

    /// Waits for all jobs and ends the threads.
    pub(super) fn stop(&self) {
        drop(self.sender.lock().take());
        self.threads.lock().drain(..).for_each(threads::join);
    }
}
