//! Refuses a request with the response type of its endpoint. Unknown endpoints get no answer.

use api::ApiError;
use api::jetstream::response::{self, Body};
use api::jetstream::staging::Imported;

use super::context::Ctx;
use crate::base::host::Outgoing;

/// Whether the endpoint needs a cluster.
pub(super) fn needs_cluster(tokens: &[&str]) -> bool {
    matches!(
        tokens,
        ["STREAM", "PEER", "REMOVE" | "EVACUATE", _]
            | ["STREAM", "LEADER", "STEPDOWN", _]
            | ["STREAM", "CANCEL_MOVE" | "RESCUE", _]
            | ["CONSUMER", "LEADER", "STEPDOWN", _, _]
            | ["CONSUMER", "PEER", "REMOVE" | "EVACUATE", _, _]
    )
}

/// Answers a request with this error, in the response type of its path.
pub(super) fn refuse_path(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    let path = ctx.request.itinerary.path.clone();
    refuse(ctx, outgoing, &path.split('.').collect::<Vec<_>>(), error);
}

/// The same with the path's tokens.
pub(super) fn refuse(ctx: Ctx, outgoing: &mut Outgoing, tokens: &[&str], error: ApiError) {
    match tokens {
        ["ACCOUNT", "STREAM", "MOVE", account, _] if ctx.may_move(account) => {
            fail::<response::StreamUpdate>(ctx, outgoing, error)
        }
        ["ACCOUNT", "STREAM", "CANCEL_MOVE", account, _] if ctx.may_move(account) => {
            fail::<response::StreamCancelMove>(ctx, outgoing, error)
        }
        ["ACCOUNT" | "META" | "SERVER", ..] if !ctx.request.account.is_system => ctx.ignore(),
        ["PROBLEMS"] => fail::<api::jetstream::health::Problems>(ctx, outgoing, error),
        ["INFO"] => fail::<response::AccountInfo>(ctx, outgoing, error),
        ["STREAM", "CREATE", _] => fail::<response::StreamCreate>(ctx, outgoing, error),
        ["STREAM", "UPDATE", _] => fail::<response::StreamUpdate>(ctx, outgoing, error),
        ["STREAM", "NAMES"] => fail::<response::StreamNames>(ctx, outgoing, error),
        ["STREAM", "LIST"] => fail::<response::StreamList>(ctx, outgoing, error),
        ["STREAM", "INFO", _] => fail::<response::StreamInfoPage>(ctx, outgoing, error),
        ["STREAM", "DELETE", _] => fail::<response::StreamDelete>(ctx, outgoing, error),
        ["STREAM", "PURGE", _] => fail::<response::StreamPurge>(ctx, outgoing, error),
        ["STREAM", "MSG", "GET", _] => fail::<response::MsgGet>(ctx, outgoing, error),
        ["STREAM", "MSG", "DELETE", _] => fail::<response::MsgDelete>(ctx, outgoing, error),
        ["STREAM", "IMPORT", _] => fail::<Imported>(ctx, outgoing, error),
        ["STREAM", "SNAPSHOT", _] => fail::<response::StreamSnapshot>(ctx, outgoing, error),
        ["STREAM", "RESTORE", _] => fail::<response::StreamRestore>(ctx, outgoing, error),
        ["STREAM", "PEER", "REMOVE", _] | ["STREAM", "RESCUE", _] => {
            fail::<response::StreamRemovePeer>(ctx, outgoing, error)
        }
        ["STREAM", "PEER", "EVACUATE", _] => fail::<response::StreamEvacuatePeer>(ctx, outgoing, error),
        ["STREAM", "LEADER", "STEPDOWN", _] => fail::<response::StreamLeaderStepdown>(ctx, outgoing, error),
        ["STREAM", "CANCEL_MOVE", _] => fail::<response::StreamCancelMove>(ctx, outgoing, error),
        ["CONSUMER", "LEADER", "STEPDOWN", _, _] => {
            fail::<response::ConsumerLeaderStepdown>(ctx, outgoing, error)
        }
        ["CONSUMER", "PEER", "REMOVE", _, _] => fail::<response::ConsumerRemovePeer>(ctx, outgoing, error),
        ["CONSUMER", "PEER", "EVACUATE", _, _] => {
            fail::<response::ConsumerEvacuatePeer>(ctx, outgoing, error)
        }
        ["CONSUMER", "CREATE", _, ..] | ["CONSUMER", "DURABLE", "CREATE", _, _] => {
            fail::<response::ConsumerCreate>(ctx, outgoing, error)
        }
        ["CONSUMER", "NAMES", _] => fail::<response::ConsumerNames>(ctx, outgoing, error),
        ["CONSUMER", "LIST", _] => fail::<response::ConsumerList>(ctx, outgoing, error),
        ["CONSUMER", "INFO", _, _] => fail::<response::ConsumerInfoResponse>(ctx, outgoing, error),
        ["CONSUMER", "DELETE", _, _] => fail::<response::ConsumerDelete>(ctx, outgoing, error),
        ["CONSUMER", "PAUSE", _, _] => fail::<response::ConsumerPause>(ctx, outgoing, error),
        ["CONSUMER", "UNPIN", _, _] => fail::<response::ConsumerUnpin>(ctx, outgoing, error),
        ["CONSUMER", "RESET", _, _] => fail::<response::ConsumerReset>(ctx, outgoing, error),
        ["ACCOUNT", "PURGE", _] => fail::<response::AccountPurge>(ctx, outgoing, error),
        ["META", "LEADER", "STEPDOWN"] => fail::<response::MetaLeaderStepdown>(ctx, outgoing, error),
        ["META", "RESCUE"] => fail::<response::MetaRescue>(ctx, outgoing, error),
        ["SERVER", "REMOVE" | "RESCUE"] => fail::<response::MetaServerRemove>(ctx, outgoing, error),
        ["SERVER", "EVACUATE"] => fail::<response::MetaServerEvacuate>(ctx, outgoing, error),
        _ => ctx.ignore(),
    }
}

fn fail<T: Body>(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    ctx.answer::<T>(outgoing, Err(error));
}
