//! Shows a consumer's key rules, and sets or removes one of them.

use api::jetstream::client;
use api::jetstream::consumer::{ConsumerAction, Extension, KeyRule, KeyRules};
use api::jetstream::option_keys::OWNER;
use serde_json::{Value, json};

use super::options::{Change, Options};
use crate::command::output::{printable, printable_json};
use crate::command::{ApiClient, print, print_note};

const OPTION: Extension = Extension::KeyRules;

/// Prints the rules as they are after the change.
pub(super) async fn execute(
    client: &ApiClient,
    options: &Options,
    change: Option<&Change>,
) -> Result<(), String> {
    let Options { stream, consumer, .. } = options;
    // The configuration stays untyped, so that the update keeps the fields of a newer server.
    let mut info: Value = client.request(&client::consumer_info(stream, consumer).read_as()).await?;
    if let Some(change) = change {
        let (text, mut config) = (change.apply(&rules_of(&info)?)?, info["config"].take());
        if !config["metadata"][OWNER].is_null() {
            return Err(format!(
                "the operator would undo the change; edit spec.{} of the Consumer resource, or remove the \
                 metadata {OWNER} if that is gone",
                OPTION.crd_field()
            ));
        }
        if let Some(copy) = config.get_mut("metadata").and_then(|own| own.get_mut(OPTION.key())) {
            *copy = json!(text);
        }
        config[OPTION.field()] = json!(text);
        let update = client::put_consumer(stream, consumer, &config, ConsumerAction::Update);
        info = client.request(&update.read_as()).await?;
    }
    let rules = rules_of(&info)?;
    for KeyRule { pattern, text, .. } in rules.all() {
        match options.is_json {
            true => print(&printable_json(&json!({"pattern": pattern, "rule": text}))),
            false => print(&printable(text)),
        }
    }
    if rules.all().is_empty() {
        print_note("The consumer has no key rules.");
    }
    Ok(())
}

fn rules_of(info: &Value) -> Result<KeyRules, String> {
    let config = info["config"].as_object().ok_or("the response has no configuration")?;
    let text = config.get(OPTION.field()).and_then(Value::as_str).unwrap_or_default();
    text.parse().map_err(|problem| format!("this program cannot read the key rules, which {problem}"))
}

impl Change {
    /// A new rule goes before the first one that would hide it, or else last. Either way it hides no other.
    fn apply(&self, rules: &KeyRules) -> Result<String, String> {
        let mut texts = Vec::from_iter(rules.all().iter().map(|own| own.text.as_str()));
        let (Self::Set(KeyRule { pattern, .. }) | Self::Remove(pattern)) = self;
        match (self, rules.all().iter().position(|own| own.pattern == *pattern)) {
            (Self::Set(rule), Some(at)) => texts[at] = &rule.text,
            (Self::Set(rule), None) => {
                texts.insert(rules.position(pattern.as_bytes()).unwrap_or(texts.len()), &rule.text);
            }
            (Self::Remove(_), Some(at)) => _ = texts.remove(at),
            (Self::Remove(_), None) => {
                return Err(format!("no rule has the pattern {pattern:?}; omit --remove to see the rules"));
            }
        }
        Ok(texts.join("; "))
    }
}
