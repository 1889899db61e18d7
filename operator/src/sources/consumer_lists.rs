//! Reads many consumers of one stream with one list request.
//!
//! All sources on a connection share the lists. If a list fails, each consumer is read on its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crd::conditions::Reason;
use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;

use super::need::{Reading, Sample};
use crate::connection::jetstream::Js;
use crate::connection::problem::Problem;

/// The most consumers that are read one by one. This many also justify one page of a list.
pub const SINGLE_MAX: usize = 20;
/// The pause after a failed list request, and how long a list's page count is cached.
const PAUSE: Duration = Duration::from_secs(60);

/// Lists of one connection, by stream.
#[derive(Default)]
pub struct Lists(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Board>>>>);

/// The cached list of one stream's consumers.
#[derive(Default)]
struct Board {
    /// The consumers that sources have requested, each with its expiry.
    wanted: HashMap<String, Instant>,
    list: Option<List>,
    /// The page count of a list that was too long to be worth reading, and when it was measured.
    pages: Option<(usize, Instant)>,
    /// When a list request last failed.
    failed: Option<Instant>,
}

impl Board {
    /// Whether enough consumers are requested to justify a list.
    fn pays(&self) -> bool {
        let fresh = |at: &Instant| at.elapsed() < PAUSE;
        let pages = self.pages.filter(|(_, at)| fresh(at)).map_or(1, |(pages, _)| pages);
        self.wanted.len() > SINGLE_MAX.saturating_mul(pages) && !self.failed.as_ref().is_some_and(fresh)
    }
}

/// The requested consumers from one list.
struct List {
    asked: Instant,
    at: Timestamp,
    samples: HashMap<String, Sample>,
}

impl Lists {
    /// A consumer's reading from the list; `None` if it should be read on its own. A list is cached for half an
    /// `interval`, so two polls never see the same one.
    pub async fn find(&self, js: &Js<'_>, stream: &str, name: &str, interval: Duration) -> Option<Reading> {
        let board = self.board(stream);
        let mut board = board.lock().await;
        let now = Instant::now();
        board.wanted.retain(|_, until| *until > now);
        board.wanted.insert(name.to_owned(), now + interval * 2);
        if board.list.as_ref().is_none_or(|list| list.asked.elapsed() > interval / 2) {
            board.list = None;
            if !board.pays() {
                return None;
            }
            match read(js, stream, &board.wanted).await {
                Ok(Ok(list)) => board.list = Some(list),
                Ok(Err(pages)) => board.pages = Some((pages, Instant::now())),
                Err(_) => board.failed = Some(Instant::now()),
            }
        }
        let list = board.list.as_ref()?;
        list.samples.get(name).map(|sample| Reading::new(list.at, sample.clone()))
    }

    fn board(&self, stream: &str) -> Arc<tokio::sync::Mutex<Board>> {
        let mut boards = self.0.lock();
        if let Some(board) = boards.get(stream) {
            return Arc::clone(board);
        }
        let now = Instant::now();
        // A locked entry is in use.
        boards.retain(|_, board| {
            board.try_lock().map_or(true, |board| board.wanted.values().any(|until| *until > now))
        });
        Arc::clone(boards.entry(stream.to_owned()).or_default())
    }
}

/// Reads a list, or returns its page count if too few consumers are requested for that many pages.
async fn read(
    js: &Js<'_>,
    stream: &str,
    wanted: &HashMap<String, Instant>,
) -> Result<Result<List, usize>, Problem> {
    let asked = Instant::now();
    let mut samples = HashMap::new();
    let mut offset = 0;
    let mut read = 0;
    loop {
        let missing = || Problem::transient(Reason::SourceMissing, format!("stream {stream} not found"));
        let page = js.consumers_from(stream, offset).await?.ok_or_else(missing)?;
        let count = page.consumers.len();
        read += 1;
        offset += i64::try_from(count).unwrap_or(i64::MAX);
        for info in page.consumers.iter().filter(|info| info.config.is_some()) {
            if wanted.contains_key(&info.name) {
                samples.insert(info.name.clone(), Sample::of_consumer(info));
            }
        }
        if count == 0 || offset >= page.page.total {
            return Ok(Ok(List { asked, at: Timestamp::now(), samples }));
        }
        // Estimates the page count from this page, allowing for shorter ones.
        let total = usize::try_from(page.page.total).unwrap_or(usize::MAX);
        let pages = total.div_ceil(count).max(read + 1);
        if wanted.len() <= SINGLE_MAX.saturating_mul(pages) {
            return Ok(Err(pages));
        }
    }
}
