//! Changes to the subject and headers of a message on its way from the origin into the stream.

use api::jetstream::stream::{StreamSource, SubjectTransform};
use bytes::Bytes;
use codec::header;
use subject::Transform;

use super::mark;
use super::message::Kind;
use super::origin::index_name;

/// Rewrites the messages of one source.
#[derive(Debug)]
pub(super) struct Rewriter {
    kind: Kind,
    index: Box<str>,
    /// One for each configured transform; `None` if it only filters.
    transforms: Vec<Option<Transform>>,
}

impl Rewriter {
    pub(super) fn new(kind: Kind, config: &StreamSource) -> Self {
        let parse = |pair: &SubjectTransform| {
            Transform::new(pair.source.as_bytes(), pair.destination.as_bytes()).ok()
        };
        let transforms = config.subject_transforms.iter().map(parse).collect();
        Self { kind, index: index_name(config).into(), transforms }
    }

    /// The source's [`index_name`].
    pub(super) fn index(&self) -> &str {
        &self.index
    }

    pub(super) fn subject(&self, original: &Bytes) -> Bytes {
        let subject = self.transforms.iter().flatten().find_map(|transform| transform.apply(original));
        subject.map_or_else(|| original.clone(), Bytes::from)
    }

    /// Removes the headers that were instructions to the origin. A source also records where the message came from.
    pub(super) fn headers(&self, block: &Bytes, subject: &[u8], sequence: u64, identity: &str) -> Bytes {
        let is_source = self.kind == Kind::Source;
        let kept = header::without(block, |name| {
            name.starts_with(b"Nats-Expected-")
                || name.starts_with(b"Nats-Batch-")
                || (is_source && name == mark::SOURCE)
        });
        let kept = kept.map_or_else(|| block.clone(), Bytes::from);
        if !is_source {
            return kept;
        }
        let value = mark::value(&self.index, sequence, subject, identity);
        let mut built = header::Builder::from(&kept, value.len() + 24);
        built.line(mark::SOURCE, &value);
        built.finish().into()
    }

    /// The transforms as stream info reports them.
    pub(super) fn describe(&self, config: &StreamSource) -> Vec<SubjectTransform> {
        let describe = |(pair, transform): (&SubjectTransform, &Option<Transform>)| SubjectTransform {
            source: pair.source.clone(),
            destination: transform.as_ref().map(|_| pair.destination.clone()).unwrap_or_default(),
        };
        config.subject_transforms.iter().zip(&self.transforms).map(describe).collect()
    }
}
