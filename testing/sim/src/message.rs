//! A NATS message, and the names that servers and clients agree on.

use bytes::Bytes;

pub(crate) const ACCOUNT: &str = "APP";
/// A second account, which shares the servers and the names of some streams.
pub(crate) const NEIGHBOUR: &str = "OTHER";
/// Its payloads begin like this, and no others do, so either account notices a message of the other.
pub(crate) const JOB_PREFIX: &str = "job ";
pub(crate) const SYSTEM_ACCOUNT: &str = "SYS";
/// Prefix of the clients' reply subjects. The number of the request follows.
pub(crate) const INBOX: &str = "_INBOX.client.";
/// Prefix of the dead letter subjects, which the clients serve. Stream and consumer follow.
pub(crate) const DEAD_LETTERS: &str = "dead.";

#[derive(Debug, Clone, Default)]
pub(crate) struct Message {
    /// The subject that it is routed by.
    pub(crate) to: String,
    /// The subject that receivers see.
    pub(crate) subject: String,
    pub(crate) reply: Option<String>,
    pub(crate) headers: String,
    pub(crate) body: Bytes,
}

impl Message {
    pub(crate) fn new(subject: impl Into<String>, body: impl ToString) -> Self {
        let subject = subject.into();
        Self { to: subject.clone(), subject, body: body.to_string().into(), ..Self::default() }
    }

    /// A request for a stream's dead letters, with the scope that a broker adds for a user without limits.
    pub(crate) fn dead_letters(action: &str, stream: &str, filter: impl ToString) -> Self {
        let verb = if matches!(action, "list" | "count") { "GET" } else { "DELETE" };
        let mut message = Self::new(format!("$JS.API.STREAM.MSG.{verb}.{stream}"), filter);
        message.add_header("Myelin-Dead-Letters", action);
        message.add_header("Myelin-Publish-Scope", r#"{"allow":[">"],"deny":[]}"#);
        message
    }

    pub(crate) fn size(&self) -> usize {
        self.to.len() + self.reply.as_ref().map_or(0, String::len) + self.headers.len() + self.body.len()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    pub(crate) fn add_header(&mut self, name: &str, value: impl std::fmt::Display) {
        let earlier = self.headers.strip_suffix("\r\n").unwrap_or("NATS/1.0\r\n");
        self.headers = format!("{earlier}{name}: {value}\r\n\r\n");
    }
}

pub(crate) fn is_for_clients(subject: &[u8]) -> bool {
    [INBOX, DEAD_LETTERS].iter().any(|prefix| subject.starts_with(prefix.as_bytes()))
}

/// Everything but the chunks of a backup is text.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
