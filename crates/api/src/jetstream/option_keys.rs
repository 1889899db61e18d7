//! The `myelin.dev/` metadata keys that set options, and their spellings.
//!
//! A key with underscores or in another letter case means the same as the proper one. It is renamed when a create or
//! update request is decoded, so permission checks and replicas see the proper key. Stored
//! configurations, backups and imports are never renamed: there, another spelling has no effect.

use super::consumer_documents::{ConsumerConfig, Extension};
use super::health::Kind;
use super::metadata::Metadata;

const PREFIX: &str = "myelin.dev/";
/// Which replicas of a stream answer direct gets.
pub const DIRECT_GETS: &str = "myelin.dev/direct-gets";
/// The sequence up to which lost messages no longer keep gets from returning older values.
pub const ACCEPTED_LOSS: &str = "myelin.dev/accepted-loss";
/// The kinds of problems that are only infos for a stream or consumer, separated by commas.
pub const INTENDED_PROBLEMS: &str = "myelin.dev/intended-problems";

/// The options of a stream.
pub const OF_STREAM: [&str; 3] = [DIRECT_GETS, INTENDED_PROBLEMS, ACCEPTED_LOSS];
/// The operator's mark on the stream or consumer of a resource.
pub const OWNER: &str = "myelin.dev/owner";
/// The keys that the operator and `myelin migrate` write.
const OF_TOOLS: [&str; 3] = [OWNER, "myelin.dev/start", "myelin.dev/fenced"];
/// The kinds of problems that no stream has. A stream's intended problems do not apply to its consumers.
const KINDS_OF_CONSUMERS: [Kind; 14] = [
    Kind::Exhausted,
    Kind::Terminated,
    Kind::DeadLetters,
    Kind::DeadLettersPending,
    Kind::DeadlineMissed,
    Kind::Blocked,
    Kind::KeyBlocked,
    Kind::ClientOffline,
    Kind::Stalled,
    Kind::AckLimitReached,
    Kind::FallingBehind,
    Kind::AheadOfStream,
    Kind::Failing,
    Kind::Paused,
];
/// A longer key or kind is cut before it is compared and shown.
const SHOWN_CHARS_MAX: usize = 64;
/// The share of letter pairs that a suggested name must have in common with the unknown one.
const LIKENESS_MIN: f64 = 0.4;

/// The options of a consumer.
pub fn of_consumer() -> [&'static str; Extension::ALL.len() + 1] {
    std::array::from_fn(|index| Extension::ALL.get(index).map_or(INTENDED_PROBLEMS, |own| own.key()))
}

/// Gives an update those of the `options` in `present` that it omits, and takes out those that it empties.
///
/// It keeps none if the update's sender has seen them: the operator, or a client that returns the server's own keys because
/// it has edited the metadata that it has read.
pub fn keep_omitted(update: &mut Metadata, present: &Metadata, options: &[&str]) {
    let has_seen_all = update.keys().any(|key| key == OWNER || key.starts_with("_nats."));
    for &key in options {
        match (update.get(key), present.get(key)) {
            (Some(given), value) if given.is_empty() && value != Some(given) => _ = update.remove(key),
            (None, Some(value)) if !has_seen_all => _ = update.insert(key.into(), value.clone()),
            _ => {}
        }
    }
}

/// The kinds that the metadata marks as intended, or the names that are no kind.
pub fn intended(metadata: &Metadata) -> impl Iterator<Item = Result<Kind, &str>> {
    let names = metadata.get(INTENDED_PROBLEMS).into_iter().flat_map(|list| list.split([',', ' ']));
    let kind = |name| Kind::ALL.into_iter().find(|own| own.as_str().eq_ignore_ascii_case(name)).ok_or(name);
    names.filter(|name| !name.is_empty()).map(kind)
}

/// Describes the first option that a consumer has only as metadata, because a server that did not know it has stored it.
pub fn find_unapplied(config: &ConsumerConfig) -> Option<String> {
    let key = Extension::ALL.into_iter().find(|own| own.is_unapplied(config))?.key();
    Some(format!(
        "The metadata {key} has no effect, because an earlier version has stored it. Finalize the upgrade, then update the consumer with that key."
    ))
}

/// Describes the first setting that has no effect: an option's value, a `myelin.dev/` key that is none of `options`, an
/// option with a wrong prefix, or an intended kind.
pub fn find_unknown(metadata: &Metadata, options: &[&str]) -> Option<String> {
    let is_ignored = |own: &Extension| metadata.get(own.key()).is_some_and(|text| own.ignores(text));
    if let Some(option) =
        Extension::ALL.into_iter().filter(|own| options.contains(&own.key())).find(is_ignored)
    {
        let (key, example) = (option.key(), option.example());
        return Some(format!(
            "The metadata {key} has no effect. Set a duration of at least 1s, such as {example}."
        ));
    }
    let has_prefix = |key: &&str| key.get(..PREFIX.len()).is_some_and(|own| own.eq_ignore_ascii_case(PREFIX));
    let mut keys = metadata.keys().map(String::as_str).filter(has_prefix);
    let Some(key) = keys.find(|key| !options.contains(key) && !OF_TOOLS.contains(key)) else {
        return find_wrong_prefix(metadata, options).or_else(|| find_wrong_kind(metadata, options));
    };
    let owners = [("consumers", &of_consumer()[..]), ("streams", &OF_STREAM[..])];
    Some(match owners.iter().find(|(_, keys)| keys.contains(&key)) {
        Some((owner, _)) => format!("The metadata {key:?} has no effect here. It is an option of {owner}."),
        None => format!("The metadata {}", suggest(key, options)),
    })
}

fn find_wrong_prefix(metadata: &Metadata, options: &[&str]) -> Option<String> {
    options.iter().filter(|option| !metadata.contains_key(**option)).find_map(|option| {
        let key = metadata.keys().find(|key| has_wrong_prefix(key, option))?;
        let shown = String::from_iter(key.chars().take(SHOWN_CHARS_MAX));
        Some(format!("The metadata {shown:?} has no effect. Did you mean {option}?"))
    })
}

/// Whether `key` is the option's name after a prefix such as `myelin.io/`, or after none. A single word such as `deadline`
/// is ordinary metadata without a prefix.
fn has_wrong_prefix(key: &str, option: &str) -> bool {
    let name = option.trim_start_matches(PREFIX);
    let parts = key.len().checked_sub(name.len()).and_then(|at| key.split_at_checked(at));
    match parts.filter(|(_, end)| *end == name || is_variant(end, name)) {
        Some(("", _)) => name.contains('-'),
        Some((prefix, _)) => {
            prefix.to_ascii_lowercase().starts_with("myelin") && prefix.ends_with(['/', '.'])
        }
        None => false,
    }
}

fn find_wrong_kind(metadata: &Metadata, options: &[&str]) -> Option<String> {
    let problem = intended(metadata).find_map(|kind| match kind {
        Err(name) => Some(suggest(name, &Kind::ALL.map(Kind::as_str))),
        Ok(kind) => (options == OF_STREAM && KINDS_OF_CONSUMERS.contains(&kind))
            .then(|| format!("{kind} has no effect on a stream. Name it in the metadata of the consumer.")),
    })?;
    Some(format!("In {INTENDED_PROBLEMS}, {problem}"))
}

fn suggest(unknown: &str, known: &[&str]) -> String {
    let shown = String::from_iter(unknown.chars().take(SHOWN_CHARS_MAX));
    let bare = |name: &str| name.to_lowercase().replace(PREFIX, "");
    let scored = known.iter().map(|name| (strsim::sorensen_dice(&bare(&shown), &bare(name)), name));
    match scored
        .filter(|(likeness, _)| *likeness >= LIKENESS_MIN)
        .max_by(|one, other| one.0.total_cmp(&other.0))
    {
        Some((_, nearest)) => format!("{shown:?} has no effect. Did you mean {nearest}?"),
        None => format!("{shown:?} has no effect. Remove it."),
    }
}

/// Whether `key` is the option's key in another spelling than the proper one.
pub(super) fn is_variant(key: &str, option: &str) -> bool {
    let proper = |byte: u8| if byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
    key != option && key.bytes().map(proper).eq(option.bytes())
}

/// Gives the options their proper keys. Stops at one whose spellings have different values, and describes it.
pub(super) fn normalize(metadata: &mut Metadata, options: &[&str]) -> Result<(), String> {
    for option in options {
        let variants = metadata.iter().filter(|(key, _)| is_variant(key, option));
        let Some(first) = variants.clone().next() else { continue };
        let (key, value) = metadata.get_key_value(*option).unwrap_or(first);
        if let Some((other, _)) = variants.clone().find(|(_, own)| *own != value) {
            return Err(format!(
                "metadata {key} and {other} set the same option to different values; set only {option}"
            ));
        }
        let value = value.clone();
        metadata.retain(|key, _| !is_variant(key, option));
        metadata.insert((*option).to_owned(), value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTION: &str = "myelin.dev/a-b";

    fn normalized(entries: &[(&str, &str)]) -> Result<String, String> {
        let mut metadata = entries.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        normalize(&mut metadata, &[OPTION])?;
        Ok(Vec::from_iter(metadata.iter().map(|(key, value)| format!("{key}={value}"))).join(" "))
    }

    #[test]
    fn an_option_that_is_only_stored_as_metadata_is_reported() {
        let mut config = ConsumerConfig::default();
        for (key, text, is_reported) in [
            (Extension::AckPendingPerSubject.key(), "0", false),
            (Extension::KeyRules.key(), "", false),
            (Extension::KeyRules.key(), "> running=1", true),
        ] {
            config.metadata = Metadata::from_iter([(key.to_owned(), text.to_owned())]);
            assert_eq!(find_unapplied(&config).is_some_and(|own| own.contains(key)), is_reported, "{text}");
        }
        config.key_rules = "> running=1".into();
        assert_eq!(find_unapplied(&config), None);
    }

    #[test]
    fn only_underscores_and_letter_case_are_corrected() {
        for key in [OPTION, "myelin.dev/a_b", "Myelin.DEV/A-b", "MYELIN.DEV/A_B"] {
            assert_eq!(normalized(&[(key, "V_")]).unwrap(), "myelin.dev/a-b=V_");
        }
        for key in ["myelin.dev/ab", "myelin.dev/a_b_", "myelin.dev/C_d", "myelin_dev/a-b", "a_b", ""] {
            assert_eq!(normalized(&[(key, "v")]).unwrap(), format!("{key}=v"));
        }
    }

    #[test]
    fn an_omitted_option_stays_unless_its_sender_has_seen_it() {
        let metadata = |entries: &[(&str, &str)]| {
            Metadata::from_iter(entries.iter().map(|(key, value)| (key.to_string(), value.to_string())))
        };
        for (update, expected) in [
            (&[("other", "2")][..], &[("other", "2"), (OPTION, "old")][..]),
            (&[(OPTION, "new")], &[(OPTION, "new")]),
            (&[(OPTION, "")], &[]),
            (&[(OWNER, "a")], &[(OWNER, "a")]),
            (&[("_nats.ver", "2")], &[("_nats.ver", "2")]),
        ] {
            let mut update = metadata(update);
            keep_omitted(&mut update, &metadata(&[(OPTION, "old"), ("gone", "1")]), &[OPTION]);
            assert_eq!(update, metadata(expected));
        }
        let mut repeated_removal = metadata(&[(OPTION, "")]);
        keep_omitted(&mut repeated_removal, &Metadata::new(), &[OPTION]);
        assert_eq!(repeated_removal, Metadata::new());
    }

    #[test]
    fn several_spellings_must_agree() {
        for other in [OPTION, "myelin.dev/A-B"] {
            assert_eq!(normalized(&[("myelin.dev/a_b", "v"), (other, "v")]).unwrap(), "myelin.dev/a-b=v");
            let problem = normalized(&[("myelin.dev/a_b", "v"), (other, "w")]).unwrap_err();
            assert!(problem.contains(&format!("{other} and myelin.dev/a_b")), "{problem}");
        }
    }

    #[test]
    fn an_unknown_key_gets_the_nearest_option() {
        for (key, value, expected) in [
            ("myelin.dev/dead-letter", "", Some("mean myelin.dev/dead-letter-subject?")),
            ("Myelin.dev/ordering_key", "", Some("mean myelin.dev/ordering-key?")),
            ("myelin.dev/deadlin", "", Some("mean myelin.dev/deadline?")),
            ("myelin.dev/deadline", "friday", Some("such as 30s.")),
            ("myelin.dev/deadline", "5m", None),
            (DIRECT_GETS, "", Some("an option of streams.")),
            (INTENDED_PROBLEMS, "Paused,NoReader", Some("mean NoReaders?")),
            (INTENDED_PROBLEMS, "Foo", Some("Remove it.")),
            ("myelin.dev/colour", "", Some("Remove it.")),
            (INTENDED_PROBLEMS, "paused, NoReaders", None),
            ("myelin.dev/owner", "", None),
            ("example.com/deadlin", "", None),
            ("myelin.io/dead-letter-subject", "", Some("mean myelin.dev/dead-letter-subject?")),
            ("Myelin.io/Deadline", "", Some("mean myelin.dev/deadline?")),
            ("dead_letter_subject", "", Some("mean myelin.dev/dead-letter-subject?")),
            (INTENDED_PROBLEMS, "Terminated", None),
            ("deadline", "30s", None),
            ("owner", "", None),
            ("direct-gets", "", None),
            ("example.com/ordering-key", "", None),
            ("myelin.example.com/team-deadline", "", None),
            ("_myelin.ordering_key", "", None),
            ("ééééédeadlin", "", None),
        ] {
            let found = find_unknown(&Metadata::from([(key.into(), value.into())]), &of_consumer());
            assert_eq!(found.is_some(), expected.is_some(), "{key}");
            assert!(found.iter().zip(expected).all(|(text, end)| text.ends_with(end)), "{found:?}");
        }
    }
}
