//! Concurrent requests on one logged-in connection: a task reads it, and passes each reply to its request.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncWriteExt, BufReader, ReadHalf, WriteHalf, split};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::timeout;

use super::error::Error;
use super::link::{Head, INBOX, Info, Link, Stream, read_line, reply_to};

/// The most requests in flight.
pub(super) const PENDING_MAX: usize = 256;
/// The most replies to one request.
const ANSWERS_MAX: usize = 4096;
/// The idle time after which a PING is sent.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// One TCP connection. It closes when it is dropped.
pub(super) struct Multiplexer {
    pub(super) info: Info,
    inbox: String,
    writer: tokio::sync::Mutex<WriteHalf<BufReader<Box<dyn Stream>>>>,
    pending: Mutex<HashMap<u64, Waiting>>,
    next: AtomicU64,
    alive: AtomicBool,
    /// Notified of every line from the server.
    heard: Notify,
    reader: OnceLock<AbortHandle>,
}

/// An input that is not a reply.
#[derive(Clone, Copy)]
pub(super) enum Event<'a> {
    /// A message with this subject arrived for another subscription than the inbox.
    Message(&'a str),
    /// The connection broke.
    Closed,
}

/// A request in flight.
struct Waiting {
    subject: String,
    answer: Receiver,
}

/// The receiver of its replies.
enum Receiver {
    /// A caller that waits for one reply.
    One(oneshot::Sender<Result<Vec<u8>, Error>>),
    /// A caller that collects all replies.
    Many(mpsc::Sender<Result<Vec<u8>, Error>>),
}

impl Receiver {
    /// Passes on a reply. It is dropped if the caller is gone or its queue is full.
    fn send(self, result: Result<Vec<u8>, Error>) {
        match self {
            Self::One(sender) => {
                let _ = sender.send(result);
            }
            Self::Many(sender) => {
                let _ = sender.try_send(result);
            }
        }
    }
}

/// Forgets a request whose caller went away.
struct Forget<'a> {
    link: &'a Multiplexer,
    number: u64,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        self.link.pending.lock().remove(&self.number);
    }
}

impl Drop for Multiplexer {
    fn drop(&mut self) {
        if let Some(reader) = self.reader.get() {
            reader.abort();
        }
    }
}

impl Multiplexer {
    /// Starts reading messages of up to `length_max` bytes. `notify` must not block.
    pub(super) fn start(
        Link { stream, info, inbox }: Link,
        length_max: usize,
        notify: impl Fn(Event<'_>) + Send + 'static,
    ) -> Arc<Self> {
        let (reader, writer) = split(stream);
        let link = Arc::new(Self {
            info,
            inbox,
            writer: tokio::sync::Mutex::new(writer),
            pending: Mutex::default(),
            next: AtomicU64::new(0),
            alive: AtomicBool::new(true),
            heard: Notify::new(),
            reader: OnceLock::new(),
        });
        let task = Reading {
            reader: BufReader::new(reader),
            link: Arc::downgrade(&link),
            length_max,
            notify: Box::new(notify),
        };
        link.reader.get_or_init(|| tokio::spawn(task.run()).abort_handle());
        link
    }

    pub(super) fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Acquire)
    }

    pub(super) async fn write(&self, bytes: &[u8]) -> Result<(), Error> {
        let mut writer = self.writer.lock().await;
        let result = async {
            writer.write_all(bytes).await?;
            writer.flush().await
        };
        // A partial write would corrupt the next one.
        if let Err(error) = result.await {
            self.alive.store(false, Ordering::Release);
            return Err(error.into());
        }
        Ok(())
    }

    pub(super) async fn request(
        &self,
        subject: &str,
        payload: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, Error> {
        self.request_with((subject, ""), payload, limit).await
    }

    /// `headers` is a header block, or empty.
    pub(super) async fn request_with(
        &self,
        (subject, headers): (&str, &str),
        payload: &[u8],
        limit: Duration,
    ) -> Result<Vec<u8>, Error> {
        let (answer, answered) = oneshot::channel();
        let exchange = async {
            let _forget = self.send(subject, headers, payload, Receiver::One(answer)).await?;
            answered.await.unwrap_or(Err(Error::Closed))
        };
        timeout(limit, exchange).await.map_err(|_| Error::Timeout(limit))?
    }

    /// Sends a PING, and gives the connection up unless the server sends anything within `limit`.
    pub(super) async fn probe(&self, limit: Duration) {
        let heard = self.heard.notified();
        let exchange = futures::future::join(self.write(b"PING\r\n"), heard);
        if self.is_alive() && timeout(limit, exchange).await.is_err() {
            self.close(&Error::Timeout(limit));
        }
    }

    pub(super) async fn gather(
        &self,
        subject: &str,
        payload: &[u8],
        window: Duration,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let (answer, mut answers) = mpsc::channel(ANSWERS_MAX);
        let _forget = self.send(subject, "", payload, Receiver::Many(answer)).await?;
        let end = tokio::time::Instant::now() + window;
        let mut all = Vec::new();
        while all.len() < ANSWERS_MAX {
            match tokio::time::timeout_at(end, answers.recv()).await {
                Ok(Some(Ok(answer))) => all.push(answer),
                Ok(Some(Err(error))) => return Err(error),
                Ok(None) | Err(_) => break,
            }
        }
        Ok(all)
    }

    /// Sends a request. Its replies are passed on until the result is dropped.
    async fn send(
        &self,
        subject: &str,
        headers: &str,
        payload: &[u8],
        answer: Receiver,
    ) -> Result<Forget<'_>, Error> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        {
            let mut pending = self.pending.lock();
            if !self.is_alive() {
                return Err(Error::Closed);
            }
            if pending.len() >= PENDING_MAX {
                return Err(Error::Busy);
            }
            pending.insert(number, Waiting { subject: subject.to_owned(), answer });
        }
        let forget = Forget { link: self, number };
        let (inbox, length) = (&self.inbox, payload.len());
        let mut frame = match headers.len() {
            0 => format!("PUB {subject} {inbox}.{number} {length}\r\n"),
            size => format!("HPUB {subject} {inbox}.{number} {size} {}\r\n{headers}", size + length),
        }
        .into_bytes();
        frame.extend_from_slice(payload);
        frame.extend_from_slice(b"\r\n");
        self.write(&frame).await?;
        Ok(forget)
    }

    /// Passes a reply to its request, and drops a late one.
    fn answer(&self, subject: &str, result: Result<Vec<u8>, Error>) {
        let number = subject.strip_prefix(self.inbox.as_str()).and_then(|rest| rest.strip_prefix('.'));
        let Some(number) = number.and_then(|number| number.parse().ok()) else { return };
        let mut pending = self.pending.lock();
        if let (Some(Waiting { answer: Receiver::Many(sender), .. }), Ok(_)) = (pending.get(&number), &result)
        {
            let _ = sender.try_send(result);
            return;
        }
        if let Some(waiting) = pending.remove(&number) {
            waiting.answer.send(match result {
                Err(Error::NoResponders(_)) => Err(Error::NoResponders(waiting.subject)),
                result => result,
            });
        }
    }

    /// Fails the requests that the server denied.
    fn refuse(&self, text: &str) {
        let mut pending = self.pending.lock();
        let concerned: Vec<u64> = pending
            .iter()
            .filter(|(_, waiting)| text.contains(&format!("\"{}\"", waiting.subject)))
            .map(|(number, _)| *number)
            .collect();
        for number in concerned {
            if let Some(waiting) = pending.remove(&number) {
                waiting.answer.send(Err(Error::Denied(text.to_owned())));
            }
        }
    }

    /// Fails all requests in flight.
    fn close(&self, cause: &Error) {
        self.alive.store(false, Ordering::Release);
        for (_, waiting) in self.pending.lock().drain() {
            waiting.answer.send(Err(cause.repeated()));
        }
    }
}

/// The read task.
struct Reading {
    reader: BufReader<ReadHalf<BufReader<Box<dyn Stream>>>>,
    link: Weak<Multiplexer>,
    length_max: usize,
    notify: Box<dyn Fn(Event<'_>) + Send>,
}

impl Reading {
    async fn run(mut self) {
        let error = loop {
            if let Err(error) = self.turn().await {
                break error;
            }
        };
        if let Some(link) = self.link.upgrade() {
            link.close(&error);
        }
        (self.notify)(Event::Closed);
    }

    /// Reads and handles one line.
    async fn turn(&mut self) -> Result<(), Error> {
        let line = self.next_line().await?;
        let link = self.link.upgrade().ok_or_else(|| Error::Unreachable("closed".to_owned()))?;
        link.heard.notify_waiters();
        if let Some(head) = Head::parse(&line, self.length_max)? {
            let payload = timeout(SILENCE_MAX, head.payload(&mut self.reader))
                .await
                .map_err(|_| Error::Timeout(SILENCE_MAX))??;
            self.take(&link, &head, payload);
            return Ok(());
        }
        match reply_to(&line) {
            Ok(Some(reply)) => link.write(reply).await?,
            Ok(None) => {}
            Err(Error::Denied(text)) => link.refuse(&text),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The next line. Sends a PING after a long silence.
    async fn next_line(&mut self) -> Result<String, Error> {
        // Only the wait for the first byte is cancelled, so that no partial line is lost.
        for _ in 0..2 {
            let waited = timeout(SILENCE_MAX, tokio::io::AsyncBufReadExt::fill_buf(&mut self.reader)).await;
            if let Ok(result) = waited {
                result?;
                let line = timeout(SILENCE_MAX, read_line(&mut self.reader)).await;
                return line.map_err(|_| Error::Timeout(SILENCE_MAX))?;
            }
            let link = self.link.upgrade().ok_or_else(|| Error::Unreachable("closed".to_owned()))?;
            link.write(b"PING\r\n").await?;
        }
        Err(Error::Timeout(SILENCE_MAX))
    }

    fn take(&self, link: &Multiplexer, head: &Head<'_>, payload: Option<Vec<u8>>) {
        if head.sid == INBOX {
            link.answer(head.subject, payload.ok_or_else(|| Error::NoResponders(String::new())));
        } else {
            (self.notify)(Event::Message(head.subject));
        }
    }
}
