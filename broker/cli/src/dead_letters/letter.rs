//! A dead letter. Any publisher can write its headers, so none of them is trusted.

use api::jetstream::stream::StoredMessage;
use api::jetstream::{REPLAY_ID_PREFIX, REPLAY_LANE_HEADER};

pub(super) struct Letter {
    pub(super) message: StoredMessage,
    headers: Vec<(String, String)>,
}

impl Letter {
    /// `None` for any other message.
    pub(super) fn of(message: StoredMessage) -> Option<Self> {
        let block = String::from_utf8_lossy(&message.hdrs);
        let headers = block
            .lines()
            .skip(1)
            .filter_map(|line| line.split_once(':'))
            .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
            .collect();
        Some(Self { message, headers }).filter(|letter| !letter.origin("Subject").is_empty())
    }

    /// The value of `Nats-Dead-Letter-<name>`; empty if it is missing.
    pub(super) fn origin(&self, name: &str) -> &str {
        self.headers
            .iter()
            .find(|(own, _)| own.strip_prefix("Nats-Dead-Letter-") == Some(name))
            .map_or("", |(_, value)| value)
    }

    pub(super) fn reason(&self) -> String {
        format!("{} {}", self.origin("Reason"), self.origin("Term-Reason")).trim_end().to_owned()
    }

    /// The headers of its replay from `stream`. The console uses the same id.
    pub(super) fn replay_headers(&self, stream: &str, lane: u64) -> Vec<(String, String)> {
        let mut headers = self.headers.clone();
        // They instruct the server, for example to purge a subject.
        headers.retain(|(name, _)| {
            !name.to_ascii_lowercase().starts_with("nats-") && name != REPLAY_LANE_HEADER
        });
        let id = format!("{REPLAY_ID_PREFIX}{stream}:{}:{}", self.message.seq, self.message.time);
        headers.extend([("Nats-Msg-Id".into(), id), (REPLAY_LANE_HEADER.into(), lane.to_string())]);
        headers
    }
}
