//! Reads the unfinished messages of the source's consumers, and compares them with those of the copies.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::staging::{Import, ImportedConsumer};

use super::connection::Connection;
use super::copy::Pair;
use super::error::Error;
use super::inference::Inference;
use super::snapshot::Snapshot;
use super::states::Exact;
use super::{plan, reader, states, verify};

/// What a copy takes over of the source's consumers.
pub(super) struct Wanted {
    pub(super) consumers: BTreeMap<String, ImportedConsumer>,
    /// The filters that a work queue's consumers have had, and the jobs that they have finished.
    pub(super) job_record: Option<Vec<u8>>,
}

impl Wanted {
    /// The consumers with only their positions.
    pub(super) fn positions(stream: &Snapshot) -> Self {
        Self { consumers: plan::positions(stream), job_record: None }
    }
}

/// The source's consumers, and warnings about the state that their copies will lack.
pub(super) async fn read(
    connection: &Connection,
    stream: &Snapshot,
    wants_job_record: bool,
) -> Result<(Wanted, Vec<String>), Error> {
    let (mut wanted, mut warnings) = (Wanted::positions(stream), Vec::new());
    let has_former_filters = wants_job_record && connection.has_former_filters(&stream.info.config).await?;
    if !has_former_filters && stream.consumers.values().all(|info| plan::is_settled(info, &stream.info)) {
        return Ok((wanted, warnings));
    }
    let Exact { consumers: exact, job_record } =
        match has_former_filters || connection.reveals_consumers(&stream.info) {
            true => connection.exact_states(&stream.info.config.name).await?,
            false => Exact::unreadable("the source reports only a summary".to_owned()),
        };
    // Without former filters, the target takes the jobs that a worker has passed as the finished ones.
    if has_former_filters {
        let reason = exact.as_ref().err().map_or("its backup lacks them", String::as_str);
        wanted.job_record = Some(job_record.ok_or_else(|| {
            Error::Permanent(format!(
                "cannot read the former filters of this work queue, because {reason}; without them, its copy could drop jobs \
                 that wait for a consumer, so resolve that, or add --exclude {}",
                stream.info.config.name
            ))
        })?);
    }
    for (name, consumer) in &mut wanted.consumers {
        let (info, what, summary) = (&stream.consumers[name], format!("consumer {name:?}"), consumer.clone());
        if plan::is_settled(info, &stream.info) {
            continue;
        }
        let state = exact.as_ref().ok().and_then(|all| all.get(name));
        state.into_iter().for_each(|state| states::apply(consumer, info, state, &stream.info));
        if state.is_none() || consumer.listed().count() > ImportedConsumer::LISTED_MAX {
            consumer.clone_from(&summary);
            let inference = Inference { connection, stream, info, config: &summary.config };
            let lines = inference.complete(consumer).await.map_err(|error| error.of(&what))?;
            let reason = exact.as_ref().err().map_or("its state is missing or too large", String::as_str);
            warnings.extend(lines.iter().map(|line| format!("{what}: {line}, because {reason}")));
        }
        let last = consumer
            .pending
            .values()
            .filter(|count| plan::is_last_delivery(&consumer.config, **count))
            .count();
        if last > 0 {
            warnings.push(format!(
                "{what}: {last} messages are on their last delivery; acknowledge them before the cutover"
            ));
        }
    }
    Ok((wanted, warnings))
}

/// Fails if the target's user may not import. It asks with a malformed record, which no server takes.
pub(super) async fn check_import_permission(pair: &Pair<'_>) -> Result<(), Error> {
    match pair.target.import(pair.name, &Import::JobRecord(Vec::new())).await {
        Ok(_) | Err(Error::Api { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Compares what each consumer will deliver and keep. With equal filters and messages, that follows from its position
/// and its unfinished messages.
pub(super) async fn compare(
    pair: &Pair<'_>,
    wanted: &BTreeMap<String, ImportedConsumer>,
    copy: &Snapshot,
) -> Result<Vec<String>, Error> {
    let (mut lines, mut exact, size) = (Vec::new(), None, reader::average_size(&copy.info.state));
    for (name, mut copied) in plan::positions(copy) {
        // An active mirror or source takes over its consumer at once.
        let Some(wanted) = wanted.get(&name).filter(|own| copy.is_staged() || !own.config.sourcing) else {
            continue;
        };
        let (info, what) = (&copy.consumers[&name], format!("consumer {name:?}"));
        if wanted.listed().next().is_some() || plan::has_pending(info) {
            if exact.is_none() {
                let failed =
                    |reason| Error::Permanent(format!("target: cannot verify {what}, because {reason}"));
                exact = Some(pair.target.exact_states(pair.name).await?.consumers.map_err(failed)?);
            }
            if let Some(state) = exact.as_ref().and_then(|all| all.get(&name)) {
                states::apply(&mut copied, info, state, &copy.info);
            }
        }
        if copied.stream_seq != wanted.stream_seq {
            lines.push(verify::differs(
                &format!("{what}: the position"),
                wanted.stream_seq,
                copied.stream_seq,
            ));
            continue;
        }
        for sequence in BTreeSet::from_iter(wanted.listed().chain(copied.listed())) {
            let [source, target] =
                [wanted, &copied].map(|side| verify::fate(side, sequence, &copy.info.config));
            // nats-server may still list a message that it has removed.
            if source != target
                && pair
                    .source
                    .next_message(pair.name, ">", sequence, size)
                    .await?
                    .is_some_and(|next| next.seq == sequence)
            {
                lines.push(verify::differs(&format!("{what}: message {sequence}"), source, target));
                break;
            }
        }
    }
    Ok(lines)
}
