//! Explains an empty result, if the user has named the stream of the jobs instead of that of their dead letters.
//!
//! The command does not follow the hint itself: a discard must act only on the stream that the user has named.

use std::collections::BTreeSet;
use std::time::Duration;

use api::jetstream::client::{self, Pager};
use api::jetstream::dead_letters::Action;
use api::jetstream::response::StreamNames;
use serde_json::json;

use super::Options;
use crate::command::{ApiClient, RequestError};

/// The result is known already, so the search must not delay it for long.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// Each takes a request.
const SUBJECTS_MAX: usize = 64;

/// Sentences that say where the stream's consumers send their dead letters. There are none if they send none elsewhere.
pub(super) async fn hints(client: &ApiClient, options: &Options) -> Vec<String> {
    match tokio::time::timeout(SEARCH_TIME_MAX, search(client, options)).await {
        Ok(Ok(hints)) => hints.into_iter().collect(),
        Ok(Err(_)) | Err(_) => vec![format!(
            "The consumers of stream {:?} cannot be checked. If it has the jobs, name the stream that stores their \
             dead-letter subject instead.",
            options.stream
        )],
    }
}

async fn search(client: &ApiClient, options: &Options) -> Result<BTreeSet<String>, RequestError> {
    let (stream, mut hints) = (&options.stream, BTreeSet::new());
    let action = if options.action == Action::Republish { Action::Replay } else { options.action };
    let origin = match options.filter.stream {
        Some(_) => String::new(),
        None => format!(" --original-stream {}", shell_word(stream)),
    };
    for subject in subjects(client, options).await?.into_iter().take(SUBJECTS_MAX) {
        let body = json!({"subject": subject}).to_string();
        let holders: StreamNames = client.request_with("STREAM.NAMES", None, body.into()).await?;
        hints.extend(match holders.streams.first() {
            Some(holder) if holder == stream => None,
            Some(holder) => Some(format!(
                "The consumers of stream {stream:?} send their dead letters to stream {holder:?}. Run, with the same \
                 flags: myelin dead-letters {action} {}{origin}",
                shell_word(holder)
            )),
            None => Some(format!(
                "The consumers of stream {stream:?} send their dead letters to {subject:?}, which no stream of this \
                 account stores. Run `myelin problems` to see whether they are stuck."
            )),
        });
    }
    Ok(hints)
}

/// The dead-letter subjects of the stream's consumers.
async fn subjects(client: &ApiClient, options: &Options) -> Result<BTreeSet<String>, RequestError> {
    let (mut subjects, mut pager) = (BTreeSet::new(), Pager::default());
    while let Some(offset) = pager.offset() {
        let list = client.request(&client::consumer_list(&options.stream, offset)).await?;
        pager.advance(list.consumers.len(), list.page.total);
        let configs = list.consumers.into_iter().filter_map(|own| own.config);
        subjects.extend(configs.map(|own| own.dead_letter_subject).filter(|own| !own.is_empty()));
    }
    Ok(subjects)
}

/// Quotes a name, so that a shell passes it on unchanged.
fn shell_word(name: &str) -> String {
    if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        name.to_owned()
    } else {
        format!("'{}'", name.replace('\'', r"'\''"))
    }
}
