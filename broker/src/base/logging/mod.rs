//! The server log: one line per event, as text or JSON. A slow destination loses lines, and delays no caller.

mod queue;
mod repeats;
mod sink;
mod syslog;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, Ordering};

use config::options::Logging;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt as _};

use self::queue::Queue;
pub use self::sink::LogError;
use self::sink::{Line, Sink};

/// A log destination that is ready to be used.
#[derive(Debug)]
pub struct Prepared {
    sink: Sink,
    level: LevelFilter,
}

static QUEUE: OnceLock<Queue> = OnceLock::new();
/// The [`rank`] of the most verbose level that is logged.
static LEVEL: AtomicU8 = AtomicU8::new(0);

/// Opens what the options name; nothing changes yet.
pub fn prepare(options: &Logging) -> Result<Prepared, LogError> {
    let level = if options.trace {
        LevelFilter::TRACE
    } else if options.debug {
        LevelFilter::DEBUG
    } else {
        LevelFilter::INFO
    };
    Ok(Prepared { sink: Sink::open(options)?, level })
}

impl Prepared {
    /// Starts the log of this process.
    pub fn start(self) -> std::io::Result<()> {
        LEVEL.store(rank(self.level), Ordering::Relaxed);
        let queue = Queue::start(self.sink)?;
        let log = Log(QUEUE.get_or_init(|| queue));
        let report_panic = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            flush();
            report_panic(panic);
        }));
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(log))
            .map_err(std::io::Error::other)
    }

    /// Switches the running log to this destination and level.
    pub fn commit(self) {
        let Some(queue) = QUEUE.get() else { return };
        queue.replace(self.sink);
        LEVEL.store(rank(self.level), Ordering::Relaxed);
        tracing::callsite::rebuild_interest_cache();
    }
}

/// Reopens the log file after external rotation (SIGUSR1).
pub fn reopen() {
    QUEUE.get().into_iter().for_each(Queue::reopen);
}

/// Blocks until the queued lines are written, for a few seconds at most.
pub fn flush() {
    QUEUE.get().into_iter().for_each(Queue::flush);
}

/// The number of lines that the log has lost.
pub fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, Queue::dropped_lines)
}

fn rank(level: LevelFilter) -> u8 {
    match level.into_level() {
        None => 0,
        Some(Level::ERROR) => 1,
        Some(Level::WARN) => 2,
        Some(Level::INFO) => 3,
        Some(Level::DEBUG) => 4,
        Some(Level::TRACE) => 5,
    }
}

/// The one receiver of events.
struct Log(&'static Queue);

impl<S: Subscriber> Layer<S> for Log {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> tracing::subscriber::Interest {
        if is_ours(metadata)
            && rank(LevelFilter::from_level(*metadata.level())) <= LEVEL.load(Ordering::Relaxed)
        {
            tracing::subscriber::Interest::always()
        } else {
            tracing::subscriber::Interest::never()
        }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match LEVEL.load(Ordering::Relaxed) {
            0 => LevelFilter::OFF,
            1 => LevelFilter::ERROR,
            2 => LevelFilter::WARN,
            3 => LevelFilter::INFO,
            4 => LevelFilter::DEBUG,
            _ => LevelFilter::TRACE,
        })
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut message = Message::default();
        event.record(&mut message);
        let metadata = event.metadata();
        self.0.push(metadata.callsite(), Line::new(*metadata.level(), message.0));
    }
}

/// Filters out events from third-party libraries.
fn is_ours(metadata: &Metadata<'_>) -> bool {
    let crate_name = metadata.target().split("::").next();
    matches!(crate_name, Some("broker" | "engine" | "myelin"))
}

/// Collects the text of an event; further fields follow as `name=value`.
#[derive(Default)]
struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        use std::fmt::Write as _;
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(self.0, "{value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}
