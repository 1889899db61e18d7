//! Runs leader election on a thread and a connection of its own.
//!
//! On a busy node the operator gets only the CPU time that it requests. A renewal that queued behind the reconciles would
//! then miss its deadline, and the restart would add more load.

use kube::{Client, Config};
use tokio::sync::{oneshot, watch};

use super::leader::Elector;

/// A running campaign for the Lease. Dropping it resigns, without waiting for that.
pub struct Election {
    /// Becomes true with the leadership. It is closed when the thread ends.
    leads: watch::Receiver<bool>,
    resign: oneshot::Sender<()>,
}

impl Election {
    /// Starts the campaign of the candidate that `elector` builds.
    ///
    /// # Errors
    /// If the thread or its client cannot be created.
    pub fn start(config: Config, elector: impl FnOnce(Client) -> Elector) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // The client's tasks run on the runtime that is current when it is created.
        let client = {
            let _guard = runtime.enter();
            Client::try_from(config)
        };
        let elector = match client {
            Ok(client) => elector(client),
            Err(error) => {
                runtime.shutdown_background();
                return Err(error.into());
            }
        };
        let ((announce, leads), (resign, resigned)) = (watch::channel(false), oneshot::channel());
        let thread = std::thread::Builder::new().name("election".to_owned());
        thread.spawn(move || runtime.block_on(campaign(elector, announce, resigned)))?;
        Ok(Self { leads, resign })
    }

    /// Waits until this process has become the leader. Returns false if the campaign ended first.
    pub async fn won(&mut self) -> bool {
        self.leads.wait_for(|leads| *leads).await.is_ok()
    }

    /// Waits until the leadership has been won and lost.
    pub async fn lost(&mut self) {
        while self.leads.changed().await.is_ok() {}
    }

    /// Ends the campaign, and waits until the Lease is released.
    pub async fn resign(self) {
        let Self { mut leads, resign } = self;
        drop(resign);
        while leads.changed().await.is_ok() {}
    }
}

async fn campaign(mut elector: Elector, announce: watch::Sender<bool>, resigned: oneshot::Receiver<()>) {
    let lead = async {
        elector.acquire().await;
        announce.send_replace(true);
        elector.hold().await;
    };
    let has_resigned = tokio::select! {
        () = lead => false,
        _ = resigned => true,
    };
    if has_resigned && *announce.borrow() {
        elector.release().await;
    }
}
