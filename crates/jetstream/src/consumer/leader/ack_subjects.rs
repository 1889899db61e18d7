//! Builds the reply subjects of deliveries.

use bytes::{Bytes, BytesMut};
use store::stream::Message;

use crate::consumer::context::Context;
use crate::consumer::state::replays::original;

/// Ack subjects are cut from shared blocks to save allocations. The first block of a turn is small, because
/// the turn may be short.
const SCRATCH_FIRST_BYTES: usize = 512;
/// Size of the later blocks.
const SCRATCH_BYTES: usize = 8 * 1024;
/// A block with less space left is replaced.
const SCRATCH_REST_BYTES: usize = 256;
/// Longest part of an ack subject after its prefix.
const ACK_TOKENS_BYTES_MAX: usize = 5 * 21;

#[derive(Debug)]
pub(super) struct AckSubjects {
    /// `$JS.ACK.<stream>.<consumer>.`
    prefix: Box<[u8]>,
    /// Boxed to keep an unused consumer small.
    scratch: Option<Box<BytesMut>>,
}

impl AckSubjects {
    pub(super) fn new(ctx: &Context<'_>, name: &str) -> Self {
        let prefix = format!("$JS.ACK.{}.{name}.", ctx.stream_tokens()).into_bytes().into();
        Self { prefix, scratch: None }
    }

    pub(super) fn build(&mut self, message: &Message, delivery: u32, position: u64, pending: u64) -> Bytes {
        let scratch = &mut **self.scratch.get_or_insert_default();
        if scratch.capacity() < SCRATCH_REST_BYTES {
            let first = scratch.capacity() == 0;
            *scratch = BytesMut::with_capacity(if first { SCRATCH_FIRST_BYTES } else { SCRATCH_BYTES });
        }
        let (out, time) = (scratch, message.timestamp.0.max(0) as u64);
        out.reserve(self.prefix.len() + ACK_TOKENS_BYTES_MAX);
        out.extend_from_slice(&self.prefix);
        out.extend_from_slice(itoa::Buffer::new().format(delivery).as_bytes());
        for number in [original(message.sequence), position, time, pending] {
            out.extend_from_slice(b".");
            out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
        }
        out.split().freeze()
    }

    /// Frees the memory that only a busy consumer needs.
    pub(super) fn shrink(&mut self) {
        self.scratch = None;
    }
}
