//! Predicts what the target would refuse, by running the server's own checks on the copy's configurations.
//!
//! A source can hold what it would no longer create: consumers outlive a lowered `max_consumers`, for example. The limits
//! of the target's servers are not visible to an account, so only those of the account are checked.

use std::collections::BTreeMap;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::MQTT_MESSAGES;
use api::jetstream::account::AccountStats;
use api::jetstream::consumer::{self, Admission, ConsumerAction, ConsumerConfig, Consumers, StreamView};
use api::jetstream::limits::{AccountLimits, AccountView, ServerLimits, Streams, Totals};
use api::jetstream::stream::{self, Storage, StreamConfig};

/// The target's account, with the streams that it will have.
pub(super) struct Account {
    server: ServerLimits,
    limits: AccountLimits,
    streams: Reservations,
}

impl Account {
    /// `streams` are those that the target has and keeps.
    pub(super) fn new<'a>(stats: &AccountStats, streams: impl Iterator<Item = &'a StreamConfig>) -> Self {
        let tiers = stats.tiers.iter().map(|(name, tier)| (name.clone(), tier.limits));
        let limits = match stats.tiers.is_empty() {
            true => AccountLimits::Flat(stats.limits),
            false => AccountLimits::Tiered(tiers.collect()),
        };
        let mut reservations = Reservations::default();
        streams.for_each(|config| reservations.add(config));
        Self {
            server: ServerLimits { clustered: true, ..ServerLimits::default() },
            limits,
            streams: reservations,
        }
    }

    /// A warning about a copy that needs more consumers than a server allows by default.
    pub(super) fn warning(&self, config: &StreamConfig, consumers: usize) -> Option<String> {
        let account_max = self.limits.select(config.num_replicas).ok()?.limits.max_consumers;
        let default = config::options::JetStreamLimits::default().default_max_consumers?;
        let is_unlimited = config.max_consumers <= 0 && account_max <= 0 && config.name != MQTT_MESSAGES;
        (is_unlimited && consumers > default as usize).then(|| {
            format!(
                "it has {consumers} consumers and no max_consumers; set that, or make sure that the target's \
                 jetstream.limits.default_max_consumers, {default} by default, admits them"
            )
        })
    }

    /// Adds a copy, or says why the target would refuse it or one of its consumers.
    pub(super) fn admit<'a>(
        &mut self,
        config: &StreamConfig,
        consumers: impl Iterator<Item = &'a ConsumerConfig> + Clone,
    ) -> Result<(), String> {
        // `plan::exceeded_limits` reports a missing tier.
        let Ok(selected) = self.limits.select(config.num_replicas) else { return Ok(()) };
        let account = AccountView { streams: &self.streams, limits: &self.limits };
        let config = stream::validate_create(config, &self.server, &account, false)
            .map_err(|error| refusal("it", &error, &config.name))?;
        self.streams.add(&config);
        let mut admitted = Admitted::default();
        for wanted in consumers.clone() {
            let view = StreamView {
                config: &config,
                consumers: &admitted,
                server: &self.server,
                limits: &self.limits,
            };
            match consumer::admit(wanted, ConsumerAction::Create, view, false) {
                Ok(Admission::Create(own) | Admission::Update(own)) => admitted.add(own),
                Err(error) if ErrorCode::MAXIMUM_CONSUMERS_LIMIT.is(&error) => {
                    let count = consumers.filter(|own| !own.is_internal()).count();
                    let (whose, max) = match config.max_consumers {
                        max @ 1.. => ("its max_consumers", max),
                        _ => ("max_consumers of the target's account", selected.limits.max_consumers),
                    };
                    return Err(format!(
                        "it has {count} consumers, but {whose} is {max}; raise that, or delete consumers"
                    ));
                }
                Err(error) => {
                    return Err(refusal(&format!("consumer {:?}", wanted.name), &error, &config.name));
                }
            }
        }
        Ok(())
    }
}

fn refusal(what: &str, error: &ApiError, stream: &str) -> String {
    format!(
        "the target would refuse {what}: {} (error {}); change it on the source, raise the limits of the target's \
         account, or add --exclude {stream}",
        error.description, error.err_code
    )
}

/// The sums of `max_bytes`. The plan checks names, subjects and the number of streams itself.
#[derive(Default)]
struct Reservations(Vec<Totals>);

impl Reservations {
    fn add(&mut self, config: &StreamConfig) {
        let new = Totals { streams: 0, ..Totals::of(config) };
        let kind = |totals: &Totals| -> (i64, Storage) { (totals.replicas, totals.storage) };
        match self.0.iter_mut().find(|own| kind(own) == kind(&new)) {
            Some(own) => own.bytes += new.bytes,
            None => self.0.push(new),
        }
    }
}

impl Streams for Reservations {
    fn stream(&self, _: &str) -> Option<&StreamConfig> {
        None
    }

    fn visit(&self, _: &mut dyn FnMut(&StreamConfig)) {}

    fn visit_totals(&self, function: &mut dyn FnMut(Totals)) {
        self.0.iter().copied().for_each(function);
    }
}

/// The consumers of a copy so far. It keeps their count, because a stream of MQTT sessions has very many.
#[derive(Default)]
struct Admitted {
    by_name: BTreeMap<String, ConsumerConfig>,
    count: i64,
}

impl Admitted {
    fn add(&mut self, config: ConsumerConfig) {
        self.count += i64::from(!config.is_internal());
        self.by_name.insert(config.name.clone(), config);
    }
}

impl Consumers for Admitted {
    fn consumer(&self, name: &str) -> Option<&ConsumerConfig> {
        self.by_name.get(name)
    }

    fn visit(&self, function: &mut dyn FnMut(&str, &ConsumerConfig)) {
        self.by_name.iter().for_each(|(name, config)| function(name, config));
    }

    fn count(&self) -> i64 {
        self.count
    }

    fn has_interest(&self, _: &str) -> bool {
        false
    }
}
