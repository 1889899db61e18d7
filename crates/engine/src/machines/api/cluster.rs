//! Cluster administration: stepdown, peer removal, moves and evacuation.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::ServerRemoved;
use api::jetstream::request::{self, EvacuatePeer, LeaderStepdown, RemovePeer, ServerEvacuate, ServerRemove};
use api::jetstream::response::{self, Body};
use multiraft::NodeId;

use super::context::Ctx;
use super::operation::{Call, Operation};
use super::{continuous_backup, digest, refusal, removal_log, rescue};
use crate::base::host::Outgoing;
use crate::peer::cluster::{consumer_replicas, peer_id};
use crate::peer::request::{Stage, UpdateKind};
use crate::runtime::advisory;
use crate::runtime::input::{Change, ClientInput, Join, ShardInput, StepDown, StreamChange};

/// Sends a change to the meta leader, and answers with `done` once it has committed.
fn submit<T: Body + Send + 'static>(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    change: Result<Change, ApiError>,
    done: T,
) {
    match change {
        Ok(change) => ctx.change(change, |ctx, outgoing, result| ctx.answer(outgoing, result.map(|_| done))),
        Err(error) => ctx.answer::<T>(outgoing, Err(error)),
    }
}

/// Requests about one stream.
pub(super) fn stream_request(ctx: Ctx, outgoing: &mut Outgoing, call: Call<'_>) {
    let [name, consumer] = call.names();
    let remove = |name, peer: String, change: fn(String) -> StreamChange| match peer.is_empty() {
        true => Err(ErrorCode::BAD_REQUEST.into()),
        false => Ok(ctx.stream_change(name, change(peer))),
    };
    match call.operation {
        Operation::StreamLeaderStepdown => {
            step_down(ctx, outgoing, name, None, response::StreamLeaderStepdown::done())
        }
        Operation::ConsumerLeaderStepdown => {
            step_down(ctx, outgoing, name, Some(consumer), response::ConsumerLeaderStepdown::done());
        }
        Operation::StreamPeerRemove => {
            let change = ctx
                .required_body()
                .and_then(|RemovePeer { peer }| remove(name, peer, StreamChange::RemovePeer));
            submit(ctx, outgoing, change, response::StreamRemovePeer::done());
        }
        Operation::StreamPeerEvacuate => {
            let change = ctx
                .required_body()
                .and_then(|EvacuatePeer { peer }| remove(name, peer, StreamChange::EvacuatePeer));
            submit(ctx, outgoing, change, response::StreamEvacuatePeer::done());
        }
        Operation::ConsumerPeerRemove => {
            let peer = ctx.required_body().map(|request::ConsumerRemovePeer { peer }| peer);
            let result = peer.and_then(|peer| remap_consumer(&ctx, name, consumer, &peer));
            ctx.answer::<response::ConsumerRemovePeer>(outgoing, result);
        }
        Operation::ConsumerPeerEvacuate => {
            let peer = ctx.required_body().map(|request::ConsumerEvacuatePeer { peer }| peer);
            let result = peer.and_then(|peer| remap_consumer(&ctx, name, consumer, &peer));
            ctx.answer::<response::ConsumerEvacuatePeer>(outgoing, result);
        }
        Operation::StreamCancelMove => {
            let account = Arc::clone(&ctx.request.account.name);
            move_stream(ctx, outgoing, &account, name, Ok(StreamChange::CancelMove));
        }
        Operation::AccountStreamMove | Operation::AccountStreamCancelMove => {
            let [account, name] = call.names();
            if !ctx.may_move(account) {
                return ctx.ignore();
            }
            let is_move = call.operation == Operation::AccountStreamMove;
            let change =
                if is_move { ctx.body().map(StreamChange::Move) } else { Ok(StreamChange::CancelMove) };
            move_stream(ctx, outgoing, account, name, change);
        }
        Operation::StreamRescue => {
            let change = ctx.stream_change(name, StreamChange::Rescue);
            submit(ctx, outgoing, Ok(change), response::StreamRemovePeer::done());
        }
        _ => ctx.ignore(),
    }
}

/// Every replica of a stream holds its consumers, so a consumer has no other server to move to.
fn remap_consumer<T>(ctx: &Ctx, name: &str, consumer: &str, peer: &str) -> Result<T, ApiError> {
    if peer.is_empty() {
        return Err(ErrorCode::BAD_REQUEST.into());
    }
    let (stream, view) = (ctx.stream(name)?, ctx.shared.cluster.load());
    let consumer = stream.consumers.read().get(consumer).cloned().ok_or(ErrorCode::CONSUMER_NOT_FOUND)?;
    let asset = stream.asset.load();
    let servers = view.consumer_servers(&asset, view.node, &consumer.config);
    let is_member = servers.into_iter().any(|server| server == peer || peer_id(server) == peer);
    Err(if is_member { ErrorCode::PEER_REMAP } else { ErrorCode::CLUSTER_PEER_NOT_MEMBER }.into())
}

/// A consumer's leader is its stream's, so both requests move the stream.
fn step_down<T: Body + Send + 'static>(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    name: &str,
    consumer: Option<&str>,
    done: T,
) {
    let asked = ctx.stream(name).and_then(|stream| Ok((stream, ctx.lax_body::<LeaderStepdown>()?)));
    let (stream, body) = match asked {
        Ok(asked) => asked,
        Err(error) => return ctx.answer::<T>(outgoing, Err(error)),
    };
    match consumer.map(|name| stream.consumers.read().get(name).cloned()) {
        Some(None) => ctx.answer::<T>(outgoing, Err(ErrorCode::CONSUMER_NOT_FOUND.into())),
        Some(Some(consumer)) if consumer_replicas(&consumer.config, &stream.config()) == 1 => {
            ctx.answer(outgoing, Ok(done))
        }
        _ => {
            let shared = Arc::clone(&ctx.shared);
            let respond = ctx.then(|ctx, outgoing, result| ctx.answer(outgoing, result.map(|()| done)));
            let request = StepDown { placement: body.placement, consumer: consumer.map(Box::from) };
            shared.mailboxes.post(stream.group, ClientInput::StepDown(Box::new(request), respond));
        }
    }
}

/// Requests in the system account, which has no streams of its own.
pub(super) fn system_request(ctx: Ctx, outgoing: &mut Outgoing, path: &str) {
    let refused = ErrorCode::NOT_ENABLED_FOR_ACCOUNT.into();
    let either = |name: String, id: String| if id.is_empty() { name } else { id };
    let Some(call) = Call::parse(path) else {
        if path.starts_with("ACCOUNT.") || continuous_backup::is_request(path) {
            return ctx.ignore();
        }
        return ctx.answer::<response::System>(outgoing, Err(refused));
    };
    let is_administration = matches!(
        call.operation,
        Operation::AccountPurge
            | Operation::AccountStreamMove
            | Operation::AccountStreamCancelMove
            | Operation::MetaLeaderStepdown
            | Operation::MetaRescue
            | Operation::ServerRemove
            | Operation::ServerEvacuate
            | Operation::ServerRescue
    );
    let [account, name] = call.names();
    match call.operation {
        Operation::Info => ctx.answer::<response::AccountInfo>(outgoing, Err(refused)),
        Operation::AccountPurge if ctx.meets_level() => purge_account(ctx, account),
        Operation::ServerDigest => digest::start(ctx, outgoing, account, name),
        Operation::MetaUpgradeFinalize => {
            // A server that waits for its minimum names that version. Every leader proposes it before anything else.
            let body: serde_json::Value =
                serde_json::from_slice(&ctx.request.message.payload).unwrap_or_default();
            let supported = u64::from(ctx.shared.config.supported_version.0);
            let is_earlier = body["version"].as_u64().is_some_and(|version| version < supported);
            let change = if is_earlier { Change::Barrier } else { Change::FinalizeUpgrade };
            submit(ctx, outgoing, Ok(change), response::MetaUpgradeFinalize::done());
        }
        Operation::BackupInfo | Operation::BackupCreate | Operation::BackupRestore => {
            continuous_backup::request(ctx, outgoing, call.operation)
        }
        _ if !is_administration => ctx.answer::<response::System>(outgoing, Err(refused)),
        _ if !ctx.shared.config.clustered => ctx.ignore(),
        _ if !ctx.meets_level() => refusal::refuse_path(ctx, outgoing, ErrorCode::REQUIRED_API_LEVEL.into()),
        Operation::MetaLeaderStepdown => {
            let change = ctx.lax_body().map(|LeaderStepdown { placement }| Change::StepDown(placement));
            submit(ctx, outgoing, change, response::MetaLeaderStepdown::done());
        }
        Operation::MetaRescue => rescue::request(ctx, outgoing),
        Operation::ServerRemove => match ctx.required_body() {
            Ok(ServerRemove { server, peer_id }) => remove_server(ctx, either(server, peer_id)),
            Err(error) => ctx.answer::<response::MetaServerRemove>(outgoing, Err(error)),
        },
        Operation::ServerEvacuate => {
            let change = ctx.required_body().map(|ServerEvacuate { server, peer_id, temporary }| {
                Change::EvacuateServer { server: either(server, peer_id), is_temporary: temporary }
            });
            submit(ctx, outgoing, change, response::MetaServerEvacuate::done());
        }
        Operation::ServerRescue => {
            let change = ctx.required_body().map(Change::RescueServer);
            submit(ctx, outgoing, change, response::MetaServerRemove::done());
        }
        Operation::AccountStreamMove | Operation::AccountStreamCancelMove => {
            stream_request(ctx, outgoing, call)
        }
        _ => ctx.ignore(),
    }
}

/// Deletes all streams of an account, even one that is disabled or no longer configured.
fn purge_account(ctx: Ctx, account: &str) {
    let account = account.to_owned();
    ctx.change(Change::PurgeAccount(account.clone()), move |ctx, outgoing, result| {
        if result.is_ok() {
            removal_log::account_purged(&ctx, &account);
        }
        let shared = Arc::clone(&ctx.shared);
        let result = result.map(|_| response::AccountPurge { initiated: true });
        let join = Join::new(ctx.then(|ctx, outgoing, _| ctx.answer(outgoing, result)));
        shared.mailboxes.post_to_shards(|| ShardInput::Settle(None, join.part()));
        join.finish(outgoing);
    });
}

fn remove_server(ctx: Ctx, name: String) {
    ctx.change(Change::RemoveServer(name.clone()), move |ctx, outgoing, result| {
        let view = ctx.shared.cluster.load();
        let found =
            view.servers.iter().rfind(|(_, server)| server.name == name || peer_id(&server.name) == name);
        match (found.map(|(node, _)| *node), result) {
            (Some(node), Ok(_)) => announce_removal(ctx, outgoing, node),
            // The next leader may still commit it.
            (Some(node), Err(error)) if ErrorCode::CLUSTER_NOT_AVAIL.is(&error) => {
                ctx.advance(Stage::RemovalProposed(node))
            }
            (_, result) => ctx.answer(outgoing, result.map(|_| response::MetaServerRemove::done())),
        }
    });
}

/// Logs and publishes a removal that has committed.
pub(super) fn announce_removal(ctx: Ctx, outgoing: &mut Outgoing, node: NodeId) {
    let view = ctx.shared.cluster.load();
    if let Some(server) = view.servers.get(&node) {
        tracing::info!("JetStream removed server {:?} from the cluster", server.name);
        let own_id = (node == view.node).then_some(ctx.shared.config.server_id.as_str());
        let server_id =
            server.contact.as_ref().map(|contact| &*contact.server_id).or(own_id).unwrap_or_default();
        let body = ServerRemoved {
            server: server.name.clone(),
            server_id: server_id.to_owned(),
            cluster: server.cluster.clone(),
            domain: ctx.shared.domain(),
        };
        advisory::publish_system(&ctx.shared, outgoing, "ADVISORY.SERVER.REMOVED", body);
    }
    ctx.advance(Stage::ServerRemoved(node));
}

fn move_stream(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    account: &str,
    name: &str,
    change: Result<StreamChange, ApiError>,
) {
    let kind = match change {
        Ok(StreamChange::CancelMove) => UpdateKind::CancelMove,
        _ => UpdateKind::Update,
    };
    let change = change.and_then(|change| {
        let account = ctx.shared.directory.entry(account).ok_or(ErrorCode::NO_ACCOUNT)?;
        Ok(Change::Stream { account, name: name.to_owned(), change })
    });
    let name = name.to_owned();
    match change {
        Err(error) => refusal::refuse_path(ctx, outgoing, error),
        Ok(change) => ctx.change(change, move |ctx, outgoing, result| match result {
            Ok(_) => ctx.advance(Stage::Updated { name, kind }),
            Err(error) => refusal::refuse_path(ctx, outgoing, error),
        }),
    }
}
