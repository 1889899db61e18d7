//! `SERVER.DIGEST`: a digest of the local replica with all its messages, for comparing replicas.

use std::sync::Arc;
use std::time::Duration;

use api::error::jetstream::ErrorCode;
use api::jetstream::response;
use jetstream::Stream;
use jetstream::stream::ContentDigest;
use jetstream::stream::transfer::{self, ExportError};

use super::context::Ctx;
use crate::base::host::{Now, Outgoing};
use crate::runtime::input::{ControlInput, Task};

/// A turn of the shard reads this much, or one block if that is smaller.
const STEP_BYTES: u32 = 256 << 10;

pub(super) fn start(ctx: Ctx, outgoing: &mut Outgoing, account: &str, name: &str) {
    let shared = Arc::clone(&ctx.shared);
    let stream = shared.directory.entry(account).and_then(|account| account.stream(name.as_bytes()));
    let Some(stream) = stream.filter(|stream| stream.is_local()) else {
        return ctx.answer::<response::System>(outgoing, Err(ErrorCode::STREAM_NOT_FOUND.into()));
    };
    let step_bytes = shared.config.block_bytes.min(STEP_BYTES) as usize;
    shared.mailboxes.post(
        stream.group,
        ControlInput::Task(Box::new(Digest { ctx: Some(ctx), step_bytes, pinned: None })),
    );
}

struct Digest {
    ctx: Option<Ctx>,
    step_bytes: usize,
    pinned: Option<Pinned>,
}

/// The replica as it was in the first step.
struct Pinned {
    applied: u64,
    state: u64,
    content: ContentDigest,
}

impl Digest {
    /// Returns the answer after the last step.
    fn advance(&mut self, stream: &mut Stream) -> Result<Option<String>, ExportError> {
        let Pinned { applied, state, content } = match &mut self.pinned {
            Some(pinned) => pinned,
            None => self.pinned.insert(Pinned {
                applied: stream.applied(),
                state: stream.view().digest(),
                content: stream.begin_content_digest()?,
            }),
        };
        let content = content.advance(self.step_bytes)?;
        Ok(content.map(|content| format!(r#"{{"applied":{applied},"digest":"{state:016x}{content:016x}"}}"#)))
    }
}

impl Task for Digest {
    fn poll(&mut self, stream: Option<&mut Stream>, outgoing: &mut Outgoing, now: Now) -> Option<Duration> {
        let result = stream.ok_or_else(|| ErrorCode::STREAM_OFFLINE.into()).and_then(|stream| {
            self.advance(stream).map_err(|error| {
                transfer::export_failed(stream, &error);
                ErrorCode::STREAM_OFFLINE_REASON.because(error)
            })
        });
        match result {
            Ok(None) => return Some(now.monotonic),
            Ok(Some(document)) => self.ctx.take()?.answer_raw(outgoing, document.as_bytes(), false),
            Err(error) => self.ctx.take()?.answer::<response::System>(outgoing, Err(error)),
        }
        None
    }
}
