//! Checks of the options that the reference does not have.

use super::{AckPolicy, ConsumerConfig, DeliverPolicy, Extension, KeyRules, NAK_POLICY_BACKOFF, OrderingKey};
use crate::ApiError;
use crate::error::jetstream::ErrorCode;
use crate::jetstream::stream::{Retention, StreamConfig};
use crate::jetstream::{metadata_options, subjects};

/// Longest subject for dead letters, in bytes.
const DEAD_LETTER_SUBJECT_BYTES_MAX: usize = 1024;

/// What comes after everything that the reference checks, so that its answers stay as they are.
pub(super) fn check(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    metadata_options::check(config)?;
    // Each extension needs an arm that refuses its invalid values.
    Extension::ALL.into_iter().try_for_each(|extension| match extension {
        Extension::DeadLetterSubject => check_dead_letter(config, stream),
        Extension::OrderingKey => check_ordering_key(config),
        Extension::AckPendingPerSubject => check_per_subject(config),
        Extension::Deadline => check_deadline(config),
        Extension::FairnessKey => check_fairness_key(config),
        Extension::KeyRules => check_key_rules(config, stream),
        Extension::NakPolicy => check_nak_policy(config),
    })
}

fn check_key_rules(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    let refused = |problem: String| ErrorCode::CONSUMER_KEY_RULES_INVALID.because(problem);
    let rules: KeyRules = config.key_rules.parse().map_err(refused)?;
    if !rules.all().is_empty() && config.fairness_key.is_empty() {
        let key = Extension::FairnessKey.key();
        return Err(refused(format!(
            "require a fairness key; set one, such as {key}=tokens:2, or remove the rules too"
        )));
    }
    // The consumer of a work queue owns its messages. Elsewhere, the right to read a stream must not stop its publishers.
    match rules.all().iter().position(|rule| rule.backlog.is_some()) {
        Some(at) if stream.retention != Retention::WorkQueue => Err(refused(format!(
            "are invalid: rule {} sets backlog, which needs a stream with work queue retention; remove that setting",
            at + 1
        ))),
        _ => Ok(()),
    }
}

fn check_nak_policy(config: &ConsumerConfig) -> Result<(), ApiError> {
    let policy = &config.nak_policy;
    let problem = match policy.as_str() {
        "" => return Ok(()),
        NAK_POLICY_BACKOFF if config.ack_policy != AckPolicy::Explicit => "requires explicit ack policy",
        NAK_POLICY_BACKOFF if config.backoff.is_empty() => {
            "requires backoff values; set some, or remove the policy"
        }
        NAK_POLICY_BACKOFF => return Ok(()),
        _ => "must be backoff, or empty",
    };
    Err(ErrorCode::CONSUMER_NAK_POLICY_INVALID.because(format_args!("{policy:?} {problem}")))
}

fn check_fairness_key(config: &ConsumerConfig) -> Result<(), ApiError> {
    let (key, ordering) = (&config.fairness_key, config.ordering_key.parse());
    let problem = match (key.parse(), ordering) {
        _ if key.is_empty() => return Ok(()),
        (Err(problem), _) if key.starts_with("tokens:") => problem,
        (Err(_) | Ok(OrderingKey::Header(_)), _) => "must be subject or tokens:<positions>",
        _ if config.ack_policy != AckPolicy::Explicit => "requires explicit ack policy",
        _ if config.deliver_policy == DeliverPolicy::LastPerSubject => {
            "can not be combined with deliver policy last_per_subject"
        }
        // Keys take turns regardless of their messages' age, which would reorder an ordering key that spans several.
        (Ok(OrderingKey::Tokens(own)), Ok(OrderingKey::Tokens(ordered)))
            if own.iter().all(|position| ordered.contains(position)) =>
        {
            return Ok(());
        }
        (_, Ok(OrderingKey::Tokens(_))) => "would split the ordering key; use only tokens that it has too",
        _ => return Ok(()),
    };
    Err(ErrorCode::CONSUMER_FAIRNESS_KEY_INVALID.because(format_args!("{key:?} {problem}")))
}

fn check_deadline(config: &ConsumerConfig) -> Result<(), ApiError> {
    if !config.has_short_deadline() {
        return Ok(());
    }
    Err(ErrorCode::CONSUMER_DEADLINE_INVALID
        .because(format_args!("of {} must be at least 1s", config.deadline)))
}

fn check_ordering_key(config: &ConsumerConfig) -> Result<(), ApiError> {
    let key = &config.ordering_key;
    let problem = match key.parse::<OrderingKey>() {
        _ if key.is_empty() => return Ok(()),
        Ok(_) if config.ack_policy == AckPolicy::Explicit => return Ok(()),
        Ok(_) => "requires explicit ack policy",
        Err(problem) => problem,
    };
    Err(ErrorCode::CONSUMER_ORDERING_KEY_INVALID.because(format_args!("{key:?} {problem}")))
}

/// Refuses an update that changes or omits a fixed extension. Another ordering key would reorder the messages in flight.
pub(super) fn check_update(old: &ConsumerConfig, new: &ConsumerConfig) -> Result<(), ApiError> {
    let Some(fixed) = Extension::changed_fixed(old, new) else { return Ok(()) };
    Err(fixed.code().because(format_args!(
        "can not be updated from {:?} to {:?}; keep it in the field or in metadata {}, or recreate the consumer",
        fixed.value(old),
        fixed.value(new),
        fixed.key()
    )))
}

fn check_dead_letter(config: &ConsumerConfig, stream: &StreamConfig) -> Result<(), ApiError> {
    let subject = config.dead_letter_subject.as_str();
    if subject.is_empty() {
        return Ok(());
    }
    let refused = |text: &str| Err(ErrorCode::CONSUMER_DEAD_LETTER_SUBJECT_INVALID.because(text));
    if subject.len() > DEAD_LETTER_SUBJECT_BYTES_MAX {
        return refused("is too long");
    }
    if !subjects::is_valid(subject) {
        return refused("is not valid");
    }
    if !subjects::is_literal(subject) {
        return refused("must not have wildcards");
    }
    // What is published there has the rights of the server: it must not become a request to it.
    if subject.starts_with("$JS.") || subject.starts_with("$SYS.") {
        return refused("must not start with $JS. or $SYS.");
    }
    if ["_GR_.", "$GR.", "$NRG."].iter().any(|start| subject.starts_with(start)) {
        return refused("is reserved for servers");
    }
    if config.ack_policy != AckPolicy::Explicit {
        return Err(ErrorCode::CONSUMER_DEAD_LETTER_REQUIRES_EXPLICIT_ACK.into());
    }
    let stored = stream.subjects.iter().any(|stored| subjects::is_subset(subject, stored));
    let filters = config.filters();
    let wanted = filters.is_empty() || filters.iter().any(|filter| subjects::is_subset(subject, filter));
    if stored && (wanted || stream.subject_transform.is_some()) {
        return Err(ErrorCode::CONSUMER_DEAD_LETTER_CYCLE.into());
    }
    Ok(())
}

fn check_per_subject(config: &ConsumerConfig) -> Result<(), ApiError> {
    let limit = config.max_ack_pending_per_subject;
    if limit == 0 {
        return Ok(());
    }
    let refused = |text: &str| Err(ErrorCode::CONSUMER_ACK_PENDING_PER_SUBJECT_INVALID.because(text));
    if limit < 0 {
        return refused("must not be negative");
    }
    // To acknowledge all before would cover messages that were held back.
    if config.ack_policy != AckPolicy::Explicit {
        return refused("requires explicit ack policy");
    }
    if config.max_ack_pending > 0 && limit > config.max_ack_pending {
        return refused("must not be above max ack pending");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::duration::Nanos;
    use crate::jetstream::account::Limits;
    use crate::jetstream::consumer::validate_create;
    use crate::jetstream::limits::ServerLimits;
    use crate::jetstream::stream::{StreamConfig, SubjectTransform};

    fn config() -> ConsumerConfig {
        ConsumerConfig {
            durable_name: "c".to_owned(),
            ack_policy: AckPolicy::Explicit,
            filter_subject: "orders.>".to_owned(),
            dead_letter_subject: "dead.orders".to_owned(),
            max_ack_pending_per_subject: 1,
            ..ConsumerConfig::default()
        }
    }

    fn judge(change: impl FnOnce(&mut ConsumerConfig, &mut StreamConfig)) -> (u16, String) {
        let mut config = config();
        let mut stream = StreamConfig { subjects: vec!["orders.>".to_owned()], ..StreamConfig::default() };
        change(&mut config, &mut stream);
        let server = ServerLimits::default();
        match validate_create(&config, &stream, &server, &Limits::UNLIMITED, false) {
            Ok(_) => (0, String::new()),
            Err(error) => (error.err_code, error.description),
        }
    }

    #[test]
    fn dead_letters_go_to_a_literal_subject_that_does_not_come_back() {
        assert_eq!(judge(|_, _| {}).0, 0);
        let subject = |subject: &'static str| judge(move |c, _| c.dead_letter_subject = subject.to_owned());
        assert_eq!(subject("a..b").1, "consumer dead letter subject is not valid");
        assert_eq!(subject("a.*").1, "consumer dead letter subject must not have wildcards");
        assert_eq!(subject("$JS.API.STREAM.DELETE.X").0, 20_001);
        assert_eq!(judge(|c, _| c.dead_letter_subject = "a".repeat(2000)).0, 20_001);
        assert_eq!(subject("orders.dead").0, 20_002);
        assert_eq!(
            judge(|c, _| (c.ack_policy, c.max_ack_pending_per_subject) = (AckPolicy::All, 0)).0,
            20_003
        );
        // The stream may keep its own dead letters as long as the consumer does not want them.
        let own = |c: &mut ConsumerConfig, s: &mut StreamConfig| {
            c.filter_subject = "orders.new".to_owned();
            c.dead_letter_subject = "orders.dead".to_owned();
            s.subject_transform = None;
        };
        assert_eq!(judge(own).0, 0);
        let transformed = judge(|c, s| {
            own(c, s);
            s.subject_transform = Some(SubjectTransform::default());
        });
        assert_eq!(transformed.0, 20_002);
    }

    #[test]
    fn limits_for_each_subject_fit_the_other_limits() {
        assert_eq!(judge(|c, _| c.max_ack_pending_per_subject = -1).0, 20_004);
        assert_eq!(judge(|c, _| (c.max_ack_pending, c.max_ack_pending_per_subject) = (5, 5)).0, 0);
        let above = judge(|c, _| (c.max_ack_pending, c.max_ack_pending_per_subject) = (5, 6));
        assert_eq!(above.1, "consumer max ack pending per subject must not be above max ack pending");
        assert_eq!(judge(|c, _| (c.max_ack_pending, c.max_ack_pending_per_subject) = (-1, 6)).0, 0);
        for policy in [AckPolicy::None, AckPolicy::All] {
            let other = |c: &mut ConsumerConfig, _: &mut StreamConfig| {
                c.ack_policy = policy;
                c.dead_letter_subject.clear();
            };
            assert_eq!(judge(other).1, "consumer max ack pending per subject requires explicit ack policy");
            let off = judge(|c, s| {
                other(c, s);
                c.max_ack_pending_per_subject = 0;
            });
            assert_eq!(off.0, 0);
        }
    }

    #[test]
    fn a_fairness_key_is_of_the_subject_and_splits_no_ordering_key() {
        for (fairness, ordering, problem) in [
            ("tokens:2", "", ""),
            ("subject", "subject", ""),
            ("tokens:2", "tokens:3,2", ""),
            ("tokens:2", "header:Id", ""),
            ("tokens:2", "tokens:3", "would split"),
            ("subject", "tokens:2", "would split"),
            ("tokens:0", "", "from 1 to 255"),
            ("header:Id", "", "must be subject or tokens"),
            ("tenant", "", "must be subject or tokens"),
        ] {
            let (code, text) =
                judge(|c, _| (c.fairness_key, c.ordering_key) = (fairness.into(), ordering.into()));
            assert!(
                text.contains(problem) && code == 20_010 * u16::from(!problem.is_empty()),
                "{fairness}: {text}"
            );
        }
        let fair = |change: fn(&mut ConsumerConfig)| {
            let (_, text) = judge(|config, _| {
                *config = ConsumerConfig { filter_subject: "orders.>".into(), ..ConsumerConfig::default() };
                (config.fairness_key, config.ack_policy) = ("subject".into(), AckPolicy::Explicit);
                change(config);
            });
            text
        };
        assert!(fair(|config| config.ack_policy = AckPolicy::All).ends_with("explicit ack policy"));
        assert!(
            fair(|config| config.deliver_policy = DeliverPolicy::LastPerSubject)
                .ends_with("last_per_subject")
        );
    }

    #[test]
    fn key_rules_need_a_fairness_key_and_the_nak_policy_needs_backoff() {
        let rules =
            |key: &str, rules: &str| judge(|c, _| (c.fairness_key, c.key_rules) = (key.into(), rules.into()));
        assert_eq!(rules("tokens:2", "a weight=2; >").0, 0);
        assert!(matches!(rules("", "a weight=2"), (20_011, text) if text.contains("require a fairness key")));
        assert!(matches!(rules("tokens:2", ">; a"), (20_011, text) if text.contains("rule 2")));
        for (retention, code) in
            [(Retention::WorkQueue, 0), (Retention::Interest, 20_011), (Retention::Limits, 20_011)]
        {
            let (found, text) = judge(|config, stream| {
                (config.fairness_key, config.key_rules) = ("tokens:2".into(), "a; > backlog=5".into());
                stream.retention = retention;
            });
            assert!(found == code && text.contains("rule 2 sets backlog") == (code > 0), "{text}");
        }
        let policy = |policy: &str, delays: usize| {
            judge(|c, _| (c.nak_policy, c.backoff) = (policy.into(), vec![Nanos::from_secs(1); delays]))
        };
        assert_eq!(policy("backoff", 1).0, 0);
        assert!(matches!(policy("backoff", 0), (20_012, text) if text.contains("requires backoff values")));
        assert!(matches!(policy("delay", 1), (20_012, text) if text.contains("must be backoff")));
    }

    /// All three options need explicit acks.
    #[test]
    fn several_invalid_options_give_the_error_of_earlier_releases() {
        let refused = |dead_letter_subject: &str, ordering_key: &str| {
            let (code, _) = judge(|config, _| {
                config.ack_policy = AckPolicy::All;
                config.dead_letter_subject = dead_letter_subject.to_owned();
                config.ordering_key = ordering_key.to_owned();
            });
            code
        };
        assert_eq!(refused("dead", "subject"), 20_003);
        assert_eq!(refused("", "subject"), 20_006);
        assert_eq!(refused("", ""), 20_004);
    }

    #[test]
    fn what_is_not_set_is_not_written() {
        let json = crate::json::to_vec(&ConsumerConfig::default()).unwrap();
        let text = String::from_utf8(json).unwrap();
        assert!(!text.contains("dead_letter") && !text.contains("per_subject"), "{text}");
        let json = crate::json::to_vec(&config()).unwrap();
        let text = String::from_utf8(json).unwrap();
        assert!(
            text.ends_with(r#","dead_letter_subject":"dead.orders","max_ack_pending_per_subject":1}"#),
            "{text}"
        );
    }
}
