//! Signals of the process, and sending them to another one.

use std::sync::Arc;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::{lame_duck, reload};
use crate::base::{Life, logging};
use crate::server::Server;

/// The signals that this process handles instead of ending by them.
#[derive(Debug)]
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    user1: Signal,
    user2: Signal,
}

impl Signals {
    /// Installs the handlers. Call it before publishing the PID, because an unhandled SIGHUP ends the
    /// process.
    pub fn catch() -> std::io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            user1: signal(SignalKind::user_defined1())?,
            user2: signal(SignalKind::user_defined2())?,
        })
    }

    /// Handles them, those caught before included, until the server has stopped.
    pub async fn handle(mut self, server: Arc<Server>) {
        loop {
            tokio::select! {
                () = server.wait() => return,
                _ = self.interrupt.recv() => {
                    trapped("interrupt");
                    server.stop();
                }
                _ = self.terminate.recv() => {
                    trapped("terminated");
                    terminated(&server);
                }
                _ = self.hangup.recv() => {
                    trapped("hangup");
                    let server = Arc::clone(&server);
                    // A separate task, so that password hashing does not delay other signals.
                    tokio::spawn(async move {
                        // The result is logged.
                        let _ = Box::pin(reload::reload(&server)).await;
                    });
                }
                _ = self.user1.recv() => {
                    trapped("user defined signal 1");
                    logging::reopen();
                }
                _ = self.user2.recv() => {
                    trapped("user defined signal 2");
                    lame_duck::enter(&server);
                }
            }
        }
    }
}

fn trapped(name: &str) {
    tracing::info!("Trapped \"{name}\" signal");
}

/// SIGTERM stops the server, or starts lame duck mode if configured. It is ignored during lame duck mode.
fn terminated(server: &Arc<Server>) {
    if server.bus.life() == Life::LameDuck {
        return;
    }
    if server.bus.options().lame_duck.on_term {
        lame_duck::enter(server);
    } else {
        server.stop();
    }
}
