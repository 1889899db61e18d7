//! Marks: the rare branches of the engine, which are those that write to the server log at level info or above.
//!
//! A run records the marks that it reaches, and can cut a server's power at one.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::{fmt, fs, io};

use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, registry};

const WORKSPACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const ENGINE: &str = "crates/engine/src/";
const STATEMENTS: [&str; 3] = ["tracing::info!", "tracing::warn!", "tracing::error!"];

thread_local! {
    /// A run has one thread.
    static REACHED: RefCell<Vec<Mark>> = const { RefCell::new(Vec::new()) };
}

/// A log statement of the engine.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    /// Relative to the engine's source folder.
    file: String,
    line: u32,
}

impl Mark {
    /// All marks, from the engine's source files.
    ///
    /// # Errors
    /// If those are no longer where the simulator was built.
    pub fn all() -> io::Result<BTreeSet<Self>> {
        let root = Path::new(WORKSPACE).join(ENGINE);
        let (mut marks, mut unread) = (BTreeSet::new(), vec![PathBuf::new()]);
        while let Some(path) = unread.pop() {
            if root.join(&path).is_dir() {
                for entry in fs::read_dir(root.join(&path))? {
                    unread.push(path.join(entry?.file_name()));
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                for (line, text) in (1..).zip(fs::read_to_string(root.join(&path))?.lines()) {
                    if STATEMENTS.iter().any(|statement| text.contains(statement)) {
                        marks.insert(Self { file: path.display().to_string(), line });
                    }
                }
            }
        }
        Ok(marks)
    }

    fn of(metadata: &Metadata<'_>) -> Option<Self> {
        let file = metadata.file()?.strip_prefix(ENGINE)?;
        let is_mark = metadata.is_event() && *metadata.level() <= Level::INFO;
        metadata.line().filter(|_| is_mark).map(|line| Self { file: file.to_owned(), line })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        REACHED.with_borrow_mut(|reached| reached.extend(Mark::of(event.metadata())));
    }
}

/// Begins to record marks, and to print the log at this level or else that of `SIM_LOG`. Only the first call counts.
pub fn start_log(level: Option<Level>) {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        let level = level.or_else(|| std::env::var("SIM_LOG").ok()?.parse().ok());
        let printer = tracing_subscriber::fmt::layer().without_time().with_target(false).with_test_writer();
        let marks = filter_fn(|metadata| Mark::of(metadata).is_some()).with_max_level_hint(Level::INFO);
        registry()
            .with(Recorder.with_filter(marks))
            .with(printer.with_filter(LevelFilter::from(level)))
            .init();
    });
}

/// How often this thread has reached a mark since [`take`].
pub(crate) fn count() -> usize {
    REACHED.with_borrow(Vec::len)
}

/// The marks that this thread has reached since the last call.
pub(crate) fn take() -> BTreeSet<Mark> {
    REACHED.take().into_iter().collect()
}
