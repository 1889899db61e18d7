//! Acknowledgements: ack, nak, progress, terminate and next.

use api::jetstream::consumer::AckPolicy;
use api::jetstream::decode::{Mode, decode};
use bytes::Bytes;
use store::Timestamp;

use super::advisory;
use super::working::WorkingCopy;
use crate::consumer::context::Context;
use crate::consumer::state::progress::{Cause, State, clean};
use crate::consumer::state::settings::SAMPLE_ALL;
use crate::consumer::subjects::AckTokens;

/// An acknowledgement for one of a stream's consumers.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledgement<'a> {
    /// Id of the consumer.
    pub consumer: u64,
    /// The tokens of the ack subject.
    pub tokens: AckTokens,
    /// The subject for the confirmation, if the client wants one.
    pub reply: Option<&'a Bytes>,
    /// The payload, such as `+ACK` or `-NAK`.
    pub body: &'a [u8],
}

/// The parsed payload of an acknowledgement.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verb<'a> {
    Ack,
    /// An ack with a pull request.
    Next(&'a [u8]),
    /// With an optional delay in nanoseconds.
    Nak(Option<i64>),
    Progress,
    Terminate(&'a str),
    Unknown,
}

impl<'a> Verb<'a> {
    pub(super) fn parse(body: &'a [u8]) -> Self {
        match body {
            b"" | b"+ACK" | b"+OK" => return Self::Ack,
            b"+WPI" => return Self::Progress,
            _ => {}
        }
        if let Some(rest) = body.strip_prefix(b"+NXT") {
            Self::Next(rest.trim_ascii())
        } else if let Some(rest) = body.strip_prefix(b"-NAK") {
            Self::Nak(delay(rest.trim_ascii()))
        } else if let Some(rest) = body.strip_prefix(b"+TERM") {
            Self::Terminate(std::str::from_utf8(rest.trim_ascii()).unwrap_or_default())
        } else {
            Self::Unknown
        }
    }
}

/// The delay of a nak; `None` if it is absent or malformed.
fn delay(text: &[u8]) -> Option<i64> {
    if text.first() == Some(&b'{') {
        let options: api::jetstream::request::NakOptions = decode(text, Mode::Lenient).ok()?;
        return Some(options.delay.0);
    }
    crate::duration::parse(text)
}

/// Handles `+ACK`, and samples it for the ack metric.
pub(super) fn acknowledge(working: &mut WorkingCopy, ctx: &mut Context<'_>, ack: AckTokens, now: Timestamp) {
    if let Some(pending) = working.state().pending.get(&ack.stream_sequence)
        && working.definition().settings.ack == AckPolicy::Explicit
        && is_sampled(ctx, working.definition().settings.sample)
    {
        let waited = now.0.saturating_sub(pending.at.0).max(0);
        advisory::acked(ctx, working.definition(), ack, waited);
    }
    finish_acked(working, ctx, ack.stream_sequence, now);
}

/// Handles `+TERM`.
pub(super) fn terminate(working: &mut WorkingCopy, ctx: &mut Context<'_>, ack: AckTokens, reason: &str) {
    let (sequence, now) = (ack.stream_sequence, ctx.now());
    if working.state().pending.contains_key(&sequence) && working.needs_dead_letter(ctx, sequence) {
        working.begin_dead_letter(ctx, sequence, &Cause::Terminated(clean(reason)));
        working.report.acked_at = Some(now);
    } else {
        finish_acked(working, ctx, sequence, now);
    }
    advisory::terminated(ctx, working.definition(), ack, reason);
}

/// Whether a stored message that is not pending can no longer become a dead letter, because the filter
/// excludes it. This happens when a crash loses its only delivery and the filter changes afterwards.
pub(super) fn is_filtered_out(working: &WorkingCopy, ctx: &Context<'_>, sequence: u64) -> bool {
    let State { pending, exhausted, .. } = working.state();
    working.definition().settings.dead_letters
        && !pending.contains_key(&sequence)
        && !exhausted.contains_key(&sequence)
        && matches!(ctx.store.subject_of(sequence), Ok(Some(subject)) if !working.definition().settings.filter.matches(&subject))
}

fn finish_acked(working: &mut WorkingCopy, ctx: &Context<'_>, sequence: u64, now: Timestamp) {
    match working.definition().settings.ack {
        AckPolicy::All | AckPolicy::FlowControl => working.ack_up_to(ctx, sequence, now),
        AckPolicy::Explicit | AckPolicy::None => working.ack_one(sequence, now),
    }
    working.report.acked_at = Some(now);
}

fn is_sampled(ctx: &mut Context<'_>, sample: u8) -> bool {
    sample > 0 && (sample >= SAMPLE_ALL || ctx.outside.random() % u64::from(SAMPLE_ALL) < u64::from(sample))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verbs_are_told_apart() {
        assert_eq!(Verb::parse(b"+NXT 2"), Verb::Next(b"2"));
        assert_eq!(Verb::parse(b"-NAK"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"-NAK {\"delay\":5}"), Verb::Nak(Some(5)));
        assert_eq!(Verb::parse(b"-NAK 1m2.5s"), Verb::Nak(Some(62_500_000_000)));
        assert_eq!(Verb::parse(b"-NAK {bad"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"-NAK soon"), Verb::Nak(None));
        assert_eq!(Verb::parse(b"+TERM because of it"), Verb::Terminate("because of it"));
        assert_eq!(Verb::parse(b"+ACKx"), Verb::Unknown);
        assert_eq!(Verb::parse(b"{\"stream\":\"D\",\"seq\":1}"), Verb::Unknown);
    }
}
