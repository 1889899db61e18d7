//! The pages in which nats-server describes its queues and the Go runtime.

use api::monitor::{Expvarz, Ipqueuesz, IpqueueszOptions, Profilez, QueueStatus};

use super::Reporter;
use crate::base::platform;

/// `/ipqueuesz`: the API queue, under nats-server's name for it, and the mailboxes of the shards.
pub fn ipqueuesz(reporter: &Reporter, options: &IpqueueszOptions) -> Ipqueuesz {
    let Some(engine) = reporter.engine() else { return Ipqueuesz::new() };
    let shards = engine.backlog().into_iter().enumerate();
    let shards = shards.map(|(index, (count, _))| (format!("JetStream shard {index} messages"), count));
    std::iter::once(("Routed JS API Requests".to_owned(), engine.queued_requests()))
        .chain(shards)
        .filter(|(name, pending)| (options.all || *pending > 0) && name.contains(&options.filter))
        .map(|(name, pending)| (name, QueueStatus { pending }))
        .collect()
}

/// `/debug/vars`. The arguments are left out, because they may hold credentials.
pub fn expvarz() -> Expvarz {
    let program = std::env::args_os().take(1).map(|name| name.to_string_lossy().into_owned());
    Expvarz { cmdline: program.collect(), ..Expvarz::default() }
}

/// PROFILEZ. Tools show this error, but not one in the envelope.
pub fn profilez() -> Profilez {
    let error = "profiling is not supported: Myelin has no Go runtime; use a system profiler such as perf";
    Profilez { profile: None, error: error.to_owned() }
}

/// `/stacksz`: the threads, as far as the operating system lists them.
pub fn stacksz() -> String {
    format!("Myelin has no goroutine stacks. Its threads are:\n{}", platform::threads().concat())
}
