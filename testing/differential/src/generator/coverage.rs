//! Checks that the seeds use every field of a configuration.

use std::collections::BTreeSet;

use api::jetstream::consumer::ConsumerConfig;
use api::jetstream::stream::{StreamConfig, StreamSource};
use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde_json::{Map, Value};

use super::generate;
use crate::document::items;
use crate::step::Action;

/// Finds the field names that a struct gives to its deserializer.
struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("only the names are wanted"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct
        seq tuple tuple_struct map enum identifier ignored_any
    }
}

/// The fields of the steps with one of these actions, in the seeds of the long tier.
fn generated(actions: [Action; 2]) -> impl Iterator<Item = Map<String, Value>> {
    (0..1000).flat_map(generate).filter(move |step| actions.contains(&step.action)).map(|step| step.fields)
}

/// Asserts that the fields of `T` that are never generated are exactly those with a reason.
#[track_caller]
fn assert_covered<'de, T: Deserialize<'de>>(
    documents: impl Iterator<Item = Map<String, Value>>,
    reasons: &[(&str, &str)],
) {
    let mut fields: &[&str] = &[];
    assert!(T::deserialize(FieldNames(&mut fields)).is_err() && !fields.is_empty());
    let used = BTreeSet::from_iter(documents.flat_map(|document| document.into_iter().map(|(name, _)| name)));
    let unused = BTreeSet::from_iter(fields.iter().copied().filter(|name| !used.contains(*name)));
    let excused = BTreeSet::from_iter(reasons.iter().map(|(name, _)| *name));
    assert_eq!(unused, excused, "generate each field, or give a reason");
}

const STREAM_ACTIONS: [Action; 2] = [Action::CreateStream, Action::UpdateStream];

#[test]
fn every_field_of_a_stream_is_generated_or_has_a_reason() {
    let reasons = [
        ("name", "every request has it"),
        ("num_replicas", "the mode sets it"),
        ("placement", "the expected side is a single server"),
        ("no_ack", "a step ends with its answer"),
    ];
    assert_covered::<StreamConfig>(generated(STREAM_ACTIONS), &reasons);
}

#[test]
fn every_field_of_a_source_is_generated_or_has_a_reason() {
    let links = generated(STREAM_ACTIONS).flat_map(|config| {
        let config = Value::Object(config);
        Vec::from_iter(
            items(&config["sources"]).iter().chain([&config["mirror"]]).filter_map(Value::as_object).cloned(),
        )
    });
    let reasons = [("consumer", "the origin's consumer would be compared while its copy moves it")];
    assert_covered::<StreamSource>(links, &reasons);
}

#[test]
fn every_field_of_a_consumer_is_generated_or_has_a_reason() {
    let reasons = [
        ("durable_name", "every request has it"),
        ("num_replicas", "the expected side is a single server"),
        ("deliver_group", "the client has one subscription for each consumer"),
        (
            "fairness_key",
            "a new leader starts the turns afresh, so the order may differ; the simulator generates it",
        ),
        ("key_rules", "they need a fairness key; the simulator generates them"),
        ("nak_policy", "its delays would outlast a run; the simulator generates it"),
        ("direct", "only mirrors and sources set it"),
        ("sourcing", "only mirrors and sources set it"),
    ];
    assert_covered::<ConsumerConfig>(generated([Action::CreateConsumer, Action::UpdateConsumer]), &reasons);
}
