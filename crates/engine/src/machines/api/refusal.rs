//! Refuses a request with the response type of its endpoint. Unknown endpoints get no answer.

use api::ApiError;
use api::jetstream::response::{self, Body};
use api::jetstream::staging::Imported;

use super::context::Ctx;
use super::operation::{Call, Operation};
use crate::base::host::Outgoing;

/// Whether the endpoint needs a cluster.
pub(super) fn needs_cluster(operation: Operation) -> bool {
    matches!(
        operation,
        Operation::StreamPeerRemove
            | Operation::StreamPeerEvacuate
            | Operation::StreamLeaderStepdown
            | Operation::StreamCancelMove
            | Operation::StreamRescue
            | Operation::ConsumerLeaderStepdown
            | Operation::ConsumerPeerRemove
            | Operation::ConsumerPeerEvacuate
    )
}

/// Answers a request with this error, in the response type of its path.
pub(super) fn refuse_path(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    let path = ctx.request.itinerary.path.clone();
    let Some(call) = Call::parse(&path) else { return ctx.ignore() };
    let [account, _] = call.names();
    match call.operation {
        Operation::AccountStreamMove | Operation::AccountStreamCancelMove if !ctx.may_move(account) => {
            ctx.ignore()
        }
        Operation::AccountPurge
        | Operation::MetaLeaderStepdown
        | Operation::MetaRescue
        | Operation::ServerRescue
        | Operation::ServerRemove
        | Operation::ServerEvacuate
            if !ctx.request.account.is_system =>
        {
            ctx.ignore()
        }
        operation => refuse_operation(ctx, outgoing, operation, error),
    }
}

/// Answers with this error, in the response type of the operation.
fn refuse_operation(ctx: Ctx, outgoing: &mut Outgoing, operation: Operation, error: ApiError) {
    match operation {
        Operation::Problems => fail::<api::jetstream::health::Problems>(ctx, outgoing, error),
        Operation::Info => fail::<response::AccountInfo>(ctx, outgoing, error),
        Operation::StreamCreate => fail::<response::StreamCreate>(ctx, outgoing, error),
        Operation::StreamUpdate | Operation::AccountStreamMove => {
            fail::<response::StreamUpdate>(ctx, outgoing, error)
        }
        Operation::StreamNames => fail::<response::StreamNames>(ctx, outgoing, error),
        Operation::StreamList => fail::<response::StreamList>(ctx, outgoing, error),
        Operation::StreamInfo => fail::<response::StreamInfoPage>(ctx, outgoing, error),
        Operation::StreamDelete => fail::<response::StreamDelete>(ctx, outgoing, error),
        Operation::StreamPurge => fail::<response::StreamPurge>(ctx, outgoing, error),
        Operation::StreamMsgGet => fail::<response::MsgGet>(ctx, outgoing, error),
        Operation::StreamMsgDelete => fail::<response::MsgDelete>(ctx, outgoing, error),
        Operation::StreamImport => fail::<Imported>(ctx, outgoing, error),
        Operation::StreamSnapshot => fail::<response::StreamSnapshot>(ctx, outgoing, error),
        Operation::StreamRestore => fail::<response::StreamRestore>(ctx, outgoing, error),
        Operation::StreamPeerRemove | Operation::StreamRescue => {
            fail::<response::StreamRemovePeer>(ctx, outgoing, error)
        }
        Operation::StreamPeerEvacuate => fail::<response::StreamEvacuatePeer>(ctx, outgoing, error),
        Operation::StreamLeaderStepdown => fail::<response::StreamLeaderStepdown>(ctx, outgoing, error),
        Operation::StreamCancelMove | Operation::AccountStreamCancelMove => {
            fail::<response::StreamCancelMove>(ctx, outgoing, error)
        }
        Operation::ConsumerLeaderStepdown => fail::<response::ConsumerLeaderStepdown>(ctx, outgoing, error),
        Operation::ConsumerPeerRemove => fail::<response::ConsumerRemovePeer>(ctx, outgoing, error),
        Operation::ConsumerPeerEvacuate => fail::<response::ConsumerEvacuatePeer>(ctx, outgoing, error),
        Operation::ConsumerCreate | Operation::ConsumerDurableCreate => {
            fail::<response::ConsumerCreate>(ctx, outgoing, error)
        }
        Operation::ConsumerNames => fail::<response::ConsumerNames>(ctx, outgoing, error),
        Operation::ConsumerList => fail::<response::ConsumerList>(ctx, outgoing, error),
        Operation::ConsumerInfo => fail::<response::ConsumerInfoResponse>(ctx, outgoing, error),
        Operation::ConsumerDelete => fail::<response::ConsumerDelete>(ctx, outgoing, error),
        Operation::ConsumerPause => fail::<response::ConsumerPause>(ctx, outgoing, error),
        Operation::ConsumerUnpin => fail::<response::ConsumerUnpin>(ctx, outgoing, error),
        Operation::ConsumerReset => fail::<response::ConsumerReset>(ctx, outgoing, error),
        Operation::JobsKeys | Operation::JobsList | Operation::JobsInfo | Operation::JobsCancel => {
            fail::<api::jetstream::job_requests::Page>(ctx, outgoing, error)
        }
        Operation::AccountPurge => fail::<response::AccountPurge>(ctx, outgoing, error),
        Operation::MetaLeaderStepdown => fail::<response::MetaLeaderStepdown>(ctx, outgoing, error),
        Operation::MetaRescue => fail::<response::MetaRescue>(ctx, outgoing, error),
        Operation::ServerRemove | Operation::ServerRescue => {
            fail::<response::MetaServerRemove>(ctx, outgoing, error)
        }
        Operation::ServerEvacuate => fail::<response::MetaServerEvacuate>(ctx, outgoing, error),
        Operation::ServerDigest
        | Operation::MetaUpgradeFinalize
        | Operation::BackupInfo
        | Operation::BackupCreate
        | Operation::BackupRestore => ctx.ignore(),
    }
}

fn fail<T: Body>(ctx: Ctx, outgoing: &mut Outgoing, error: ApiError) {
    ctx.answer::<T>(outgoing, Err(error));
}
