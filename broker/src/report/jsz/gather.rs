//! Stream and consumer details for `/jsz`, read in batches so that no shard is held up for long.

use std::sync::Arc;
use std::sync::mpsc::channel;

use api::jetstream::cluster::ClusterInfo;
use api::jetstream::consumer::ConsumerInfo;
use api::jetstream::request::StreamInfoDetails;
use api::jetstream::stream::{Storage, StreamInfo};
use api::monitor::{JszOptions, RaftGroupDetail, StreamDetail};
use engine::{AccountEntry, Engine, StreamEntry, consumer_group_name, stream_group_name};
use jetstream::{Request, Response};

use crate::report::PageError;
use crate::report::cluster::SHARD_TIMEOUT;

/// Streams that are asked at one time.
const STREAMS_AT_ONCE: usize = 64;

/// The streams of an account, by name.
pub(super) fn streams(
    engine: &Engine,
    entry: &AccountEntry,
    options: &JszOptions,
) -> Result<Vec<StreamDetail>, PageError> {
    let mut details = Vec::new();
    let mut local = entry.sorted();
    local.retain(|stream| stream.is_local());
    for chunk in local.chunks(STREAMS_AT_ONCE) {
        details.extend(ask(engine, chunk, options)?);
    }
    if options.stream_leader_only {
        details.retain(|stream| {
            stream.cluster.as_ref().is_some_and(|cluster| cluster.leader == engine.config().server_name)
        });
    }
    Ok(details)
}

/// Reads one batch. Streams that were deleted meanwhile or failed to open are left out.
fn ask(
    engine: &Engine,
    streams: &[Arc<StreamEntry>],
    options: &JszOptions,
) -> Result<Vec<StreamDetail>, PageError> {
    let (sender, receiver) = channel();
    let mut questions = 0;
    for (place, stream) in streams.iter().enumerate() {
        let mut ask = |request| {
            questions += 1;
            let sender = sender.clone();
            engine.glance(stream, request, move |result| drop(sender.send((place, result.ok()))));
        };
        ask(Request::StreamInfo(StreamInfoDetails::default()));
        if options.consumer {
            let hidden = options.direct_consumer;
            ask(Request::ListConsumers { offset: 0, limit: usize::MAX, infos: true, hidden });
        }
    }
    let mut details: Vec<Option<StreamDetail>> = streams.iter().map(|_| None).collect();
    let mut consumers: Vec<Vec<ConsumerInfo>> = streams.iter().map(|_| Vec::new()).collect();
    for _ in 0..questions {
        let (place, answer) = receiver.recv_timeout(SHARD_TIMEOUT).map_err(|_| PageError::Busy)?;
        match answer {
            Some(Response::StreamPage { info, .. }) => {
                details[place] = Some(detail(&engine.config().server_name, *info, options));
            }
            Some(Response::Consumers { infos, .. }) => consumers[place] = infos,
            _ => {}
        }
    }
    let complete =
        details.into_iter().zip(consumers).zip(streams).filter_map(|((detail, mut consumers), stream)| {
            let mut detail = detail?;
            consumers.retain_mut(|consumer| as_replica(&engine.config().server_name, consumer));
            if options.raft && engine.config().clustered {
                name_groups(&mut detail, stream, &consumers);
            }
            [detail.consumers, detail.direct_consumers] = sort(consumers, options.config);
            Some(detail)
        });
    Ok(complete.collect())
}

/// Tools add up the consumers of all servers. As on nats-server, only the leader therefore reports the backlog, and
/// lists a consumer with one replica. Returns whether to list it.
fn as_replica(server: &str, consumer: &mut ConsumerInfo) -> bool {
    let Some(cluster) = consumer.cluster.as_ref().filter(|cluster| cluster.leader != server) else {
        return true;
    };
    consumer.num_pending = 0;
    !cluster.raft_group.is_empty() || cluster.leader.is_empty()
}

/// Tools tell replicas apart by the name of their group, so streams and consumers with one replica get one too.
fn name_groups(detail: &mut StreamDetail, stream: &StreamEntry, consumers: &[ConsumerInfo]) {
    let is_durable = stream.config().storage == Storage::File;
    let named = |cluster: &Option<ClusterInfo>| {
        cluster.as_ref().map(|cluster| cluster.raft_group.clone()).filter(|name| !name.is_empty())
    };
    detail.raft_group =
        named(&detail.cluster).unwrap_or_else(|| stream_group_name(stream.group, 1, is_durable));
    for consumer in consumers {
        let Some(config) = consumer.config.as_ref().filter(|config| !config.direct) else { continue };
        let single =
            || consumer_group_name(stream.group, &consumer.name, 1, is_durable && !config.mem_storage);
        let raft_group = named(&consumer.cluster).unwrap_or_else(single);
        detail.consumer_raft_groups.push(RaftGroupDetail { name: consumer.name.clone(), raft_group });
    }
}

fn detail(server: &str, info: StreamInfo, options: &JszOptions) -> StreamDetail {
    let cluster =
        info.cluster.unwrap_or_else(|| ClusterInfo { leader: server.to_owned(), ..ClusterInfo::default() });
    StreamDetail {
        created: info.created,
        cluster: Some(cluster),
        state: info.state,
        mirror: info.mirror,
        sources: info.sources,
        name: info.config.name.clone(),
        config: options.config.then_some(info.config),
        ..StreamDetail::default()
    }
}

/// Splits consumers into ordinary ones and the direct consumers of mirrors and sources.
fn sort(consumers: Vec<ConsumerInfo>, with_config: bool) -> [Vec<ConsumerInfo>; 2] {
    let mut sorted = [Vec::new(), Vec::new()];
    for mut consumer in consumers {
        let direct = consumer.config.as_ref().is_some_and(|config| config.direct);
        if !with_config {
            consumer.config = None;
        }
        sorted[usize::from(direct)].push(consumer);
    }
    sorted
}

#[cfg(test)]
mod tests {
    use api::jetstream::consumer::ConsumerConfig;

    use super::*;

    #[test]
    fn consumers_of_mirrors_are_listed_apart() {
        let consumer = |name: &str, direct| ConsumerInfo {
            name: name.to_owned(),
            config: Some(ConsumerConfig { direct, ..ConsumerConfig::default() }),
            ..ConsumerInfo::default()
        };
        let all = || vec![consumer("a", false), consumer("m", true)];
        let [users, direct] = sort(all(), false);
        assert_eq!((users.len(), users[0].name.as_str(), &users[0].config), (1, "a", &None));
        assert_eq!((direct.len(), direct[0].name.as_str()), (1, "m"));
        let [_, direct] = sort(all(), true);
        assert!(direct[0].config.is_some());
    }
}
