//! The topic aliases that a client of MQTT 5 has set on its connection.

use protocol::mqtt::properties::Id;
use protocol::mqtt::{Publish, Reason, topic};

use super::close::{Close, quoted};

/// The highest alias.
pub(super) const ALIAS_MAX: u16 = 16;

/// The subject of each alias from one on; empty if it is not set.
#[derive(Debug, Default)]
pub(super) struct Aliases(Vec<Box<[u8]>>);

impl Aliases {
    /// Writes the subject of a PUBLISH to the empty `subject`, and records its alias.
    #[inline(always)]
    pub(super) fn resolve(&mut self, publish: &Publish<'_>, subject: &mut Vec<u8>) -> Result<(), Close> {
        let alias =
            if publish.properties.is_empty() { None } else { publish.properties.number(Id::TopicAlias) };
        match alias {
            None => convert(publish.topic, subject),
            Some(alias) => self.resolve_alias(alias as usize, publish.topic, subject),
        }
    }

    fn resolve_alias(&mut self, alias: usize, name: &[u8], subject: &mut Vec<u8>) -> Result<(), Close> {
        if !(1..=ALIAS_MAX.into()).contains(&alias) {
            let error = format_args!("topic alias {alias} is not between 1 and {ALIAS_MAX}");
            return Err(Close::refuse(Reason::InvalidTopicAlias, error));
        }
        self.0.resize_with(alias.max(self.0.len()), Box::default);
        let known = &mut self.0[alias - 1];
        if !name.is_empty() {
            convert(name, subject)?;
            *known = subject.as_slice().into();
        } else if known.is_empty() {
            return Err(Close::violation(format_args!("topic alias {alias} was not set on this connection")));
        } else {
            subject.extend_from_slice(known);
        }
        Ok(())
    }
}

#[inline(always)]
fn convert(name: &[u8], subject: &mut Vec<u8>) -> Result<(), Close> {
    topic::to_subject(name, subject).map_err(|error| {
        let code = if name.is_empty() { Reason::ProtocolError } else { Reason::InvalidTopicName };
        Close::refuse(code, format_args!("invalid topic {}: {error}", quoted(name)))
    })
}
