//! Sends frames to the servers of the cluster, and passes those that arrive to the machines that they concern.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use multiraft::{GroupId, NodeId};

use crate::base::host::{Lane, Outgoing};
use crate::base::message::Inbound;
use crate::base::wal_batch::Owner;
use crate::peer::frame::{self, ApiFrame, Body, Header, LinkFrame, StreamFrame};
use crate::peer::request::ApiRequest;
use crate::runtime::input::{ApiInput, BackupInput, ClientInput, MetaInput, ShardInput};
use crate::runtime::relayed_answer::RelayedAnswer;
use crate::runtime::shared::Shared;

/// Sends a frame to a server of the cluster, which may be this one. Returns false if it was neither sent nor
/// queued. On [`Lane::Append`] and [`Lane::Bulk`] it waits for its turn on the link.
pub(crate) fn send(
    shared: &Shared,
    outgoing: &mut Outgoing,
    to: NodeId,
    lane: Lane<'_>,
    body: Body,
    data: &[u8],
) -> bool {
    shared.cluster_version().debug_assert_allows(body.feature());
    let view = shared.cluster.load();
    if to == view.node {
        dispatch(shared, to, body, Bytes::copy_from_slice(data));
        return true;
    }
    let Some(contact) = view.servers.get(&to).and_then(|server| server.contact.as_ref()) else {
        return false;
    };
    let (flow, body) = (body.flow(lane), body.encode());
    let header = shared.transport.header(&view).encode(body.len());
    if let Some(flow) = flow
        && let Some(link) = shared.transport.link(&view, to)
    {
        let parts = [[&header[..], &body].concat().into(), Bytes::copy_from_slice(data)];
        return shared.transport.send_in_flow(outgoing, &link, flow, parts);
    }
    outgoing.send_frame(&contact.server_id, lane, &[&header, &body, data])
}

/// Passes a frame from another server to the machines that it concerns. `add_account` creates the entry
/// of an account if it is missing.
pub(crate) fn receive(shared: &Shared, server_id: &str, frame: Bytes, add_account: impl Fn(&str)) {
    if let Some(joined) = receive_part(shared, server_id, frame, &add_account) {
        receive_part(shared, server_id, joined, &add_account);
    }
}

/// Handles a frame or a fragment. Returns the frame that a fragment completes.
fn receive_part(shared: &Shared, server_id: &str, frame: Bytes, add_account: &dyn Fn(&str)) -> Option<Bytes> {
    let Some((Header { cluster, from, position }, body, data)) = frame::decode(frame) else {
        tracing::debug!("JetStream ignored an unreadable frame from server {server_id}");
        return None;
    };
    if let Some(Body::Hello(hello)) = body {
        shared.mailboxes.meta.push(MetaInput::Hello { server_id: server_id.into(), position, hello });
        return None;
    }
    let view = shared.cluster.load();
    let contact = view.servers.get(&from).and_then(|server| server.contact.as_ref());
    let contact = contact.filter(|contact| cluster == view.id && *contact.server_id == *server_id)?;
    // A link driver keeps running when the rest of its server hangs.
    if !matches!(body, Some(Body::Link(LinkFrame::Status(..) | LinkFrame::MarkAck(_)))) {
        contact.is_heard.store(true, Relaxed);
    }
    contact.position.fetch_max(position, Relaxed);
    let link = shared.transport.link(&view, from).inspect(|link| link.heard(shared.host.now().monotonic));
    if let Some(Body::Api(frame)) = &body
        && let ApiFrame::Forward { account, .. } = &**frame
        && shared.settings.load().resolves_accounts
    {
        // The request may be the first sign of an account that the sender has just resolved.
        add_account(account);
    }
    match body {
        Some(Body::Link(frame)) => return shared.transport.receive_link_frame(link?, frame, &data),
        Some(body) => dispatch(shared, from, body, data),
        None if view.is_stalled => {}
        None => dispatch_raft(shared, from, data, None),
    }
    None
}

/// Passes each message of the batch to its group's machine, unless that is the shard `except`.
pub(crate) fn dispatch_raft(shared: &Shared, from: NodeId, batch: Bytes, except: Option<usize>) {
    let machine = |group: GroupId| match shared.mailboxes.owner(group) {
        Owner::Meta => shared.mailboxes.shards.len(),
        Owner::Shard(number) => number,
    };
    let parts = multiraft::split_batch(batch, machine)
        .inspect_err(|error| tracing::debug!("JetStream ignored a Raft batch from node {from}: {error}"));
    for (machine, part) in parts.into_iter().flatten().filter(|(machine, _)| Some(*machine) != except) {
        if machine < shared.mailboxes.shards.len() {
            post_raft(shared, machine, from, part);
        } else {
            shared.mailboxes.meta.push(MetaInput::Raft(from, part));
        }
    }
}

/// A majority commits without this server, so nothing else slows the leaders down to its pace.
fn post_raft(shared: &Shared, shard: usize, from: NodeId, mut batch: Bytes) {
    let load = &shared.mailboxes.shards.loads[shard];
    if load.bytes() > shared.config.append_backlog_bytes.max(2 * shared.config.inflight_bytes(shard)) {
        shared.counters.shed_batches.fetch_add(1, Relaxed);
        batch = multiraft::without_appends(&batch);
    }
    load.enqueue(batch.len());
    shared.mailboxes.shards[shard].push(ShardInput::Raft(from, batch));
}

fn dispatch(shared: &Shared, from: NodeId, body: Body, mut data: Bytes) {
    match body {
        Body::Hello(_) | Body::Link(_) => {}
        Body::Backup(frame) => shared.mailboxes.backups.push(BackupInput::Frame(from, frame)),
        Body::Meta(frame) => shared.mailboxes.meta.push(MetaInput::Frame(frame, data)),
        // A client has sent it, so it counts against the client lane, and is dropped if that is full.
        Body::Stream(group, StreamFrame::DirectGet { lengths }) => {
            shared.mailboxes.shard(group).push_message(data.len(), || {
                let [subject, reply] = lengths.map(|length| data.split_to(length.min(data.len())));
                let get =
                    Inbound { subject, reply: Some(reply).into(), headers: Bytes::new(), payload: data };
                ShardInput::Stream(group, ClientInput::DirectGet(get).into())
            });
        }
        Body::Stream(group, frame) => shared.mailboxes.post_frame(group, from, frame, data),
        Body::Api(frame) => match *frame {
            ApiFrame::ListItem { list, name, info } => {
                shared.mailboxes.api.push(ApiInput::ListItem { list, name, info })
            }
            ApiFrame::Answer { account, awaited, lengths } => {
                let answer = RelayedAnswer::new(account, awaited, lengths, data);
                shared.mailboxes.api.push(ApiInput::Task(Box::new(answer)));
            }
            ApiFrame::Counts(report) => {
                shared.counters.api_totals.receive(&shared.cluster.load(), &shared.directory, from, report)
            }
            ApiFrame::Watched { lengths } => {
                let [subject, headers] = lengths.map(|length| data.split_to(length.min(data.len())));
                let copy = Inbound { subject, headers, payload: data, ..Inbound::default() };
                shared.mailboxes.post_watched(copy);
            }
            ApiFrame::Forward { account, itinerary, lengths } => {
                let Some(account) = shared.directory.entry(&account) else {
                    return tracing::warn!(
                        "JetStream request for account {account:?}, which is not configured on this server"
                    );
                };
                let [subject, reply, headers] = lengths.map(|length| data.split_to(length.min(data.len())));
                // The part of a list has no reply subject.
                let reply = Some(reply).filter(|reply| !reply.is_empty()).into();
                let message = Inbound { subject, reply, headers, payload: data };
                shared.submit(ApiRequest::new(account, itinerary, message, shared.host.now().monotonic));
            }
        },
    }
}
