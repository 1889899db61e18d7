//! `META.RESCUE`. The server with the best catalogue acts and answers first. Clients expect an answer from every server,
//! so the others then refuse.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::advisory::MetaRescue;
use api::jetstream::{request, response};

use super::context::Ctx;
use super::route;
use crate::base::host::Outgoing;
use crate::peer::request::{ApiRequest, Itinerary, Stage};
use crate::runtime::advisory;
use crate::runtime::input::{LEADER_IS_KNOWN, MetaInput};

/// Runs on the reachable server with the newest meta log.
pub(super) fn request(ctx: Ctx, outgoing: &mut Outgoing) {
    let view = ctx.shared.cluster.load_full();
    let (prev_quorum, online) =
        (view.quorum as i64, view.servers.values().filter(|server| server.is_online).count());
    let checked = ctx.required_body().and_then(|request::MetaRescue { quorum_needed }| {
        let reason = if view.id == 0 {
            "raft: log is empty; send the request to a server that has kept its store".to_owned()
        } else if !(1..=prev_quorum).contains(&quorum_needed) {
            format!("raft: rescue quorum must be between 1 and current quorum, which is {prev_quorum}; quorum_needed is {quorum_needed}")
        } else if quorum_needed > online as i64 {
            format!("quorum_needed is {quorum_needed}, but only {online} servers with a store are reachable")
        } else {
            return Ok(quorum_needed);
        };
        Err(ErrorCode::CLUSTER_RESCUE.because(reason))
    });
    let new_quorum = match checked {
        Ok(quorum) => quorum,
        Err(error) => return refuse_everywhere(ctx, outgoing, error),
    };
    Arc::clone(&ctx.shared.mailboxes).meta.push(MetaInput::Rescue(ctx.then(move |ctx, outgoing, result| {
        if let Err(error) = result {
            return refuse_everywhere(ctx, outgoing, error);
        }
        let (server, server_id) =
            (ctx.shared.config.server_name.clone(), ctx.shared.config.server_id.clone());
        let done = response::MetaRescue {
            server: server.clone(),
            server_id: server_id.clone(),
            prev_quorum,
            new_quorum,
        };
        let (cluster, domain) = (view.name.clone(), ctx.shared.domain());
        let body = MetaRescue { server, server_id, prev_quorum, new_quorum, cluster, domain };
        advisory::publish_system(&ctx.shared, outgoing, "ADVISORY.SERVER.META_RESCUE", body);
        let echo = echo(&ctx, ErrorCode::CLUSTER_RESCUE.because(LEADER_IS_KNOWN));
        ctx.answer(outgoing, Ok(done));
        echo(outgoing);
    })));
}

fn refuse_everywhere(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    let echo = echo(&ctx, error.clone());
    refuse(ctx, outgoing, error);
    echo(outgoing);
}

/// Returns a function that has the other servers answer with this error.
fn echo(ctx: &Ctx, error: ApiError) -> impl FnOnce(&mut Outgoing) + use<> {
    let (shared, ApiRequest { account, itinerary, message, .. }) = (Arc::clone(&ctx.shared), &ctx.request);
    let itinerary = Itinerary { stage: Stage::RescueRefused(error), ..itinerary.clone() };
    let mut copy =
        ApiRequest::new(Arc::clone(account), itinerary, message.duplicate(), shared.now().monotonic);
    move |outgoing| {
        for node in shared.cluster.load().online_peers() {
            route::forward(&shared, outgoing, &copy, node);
        }
        copy.message.reply.mark_forwarded();
    }
}

/// The refusal names the server, because there is one from each.
pub(super) fn refuse(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    let (server, server_id) = (ctx.shared.config.server_name.clone(), ctx.shared.config.server_id.clone());
    let body = response::MetaRescue { server, server_id, ..response::MetaRescue::default() };
    let document = response::Response { body, ..response::Response::failed(error) };
    let Ok(payload) = api::json::to_vec(&document) else { unreachable!("plain data has a JSON form") };
    ctx.answer_raw(outgoing, &payload, true);
}
