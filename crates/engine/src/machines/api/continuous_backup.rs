//! `BACKUP.*`: passes the system account's requests to the backup machine.

use std::sync::Arc;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::response::Body;

use super::context::Ctx;
use super::operation::Operation;
use crate::base::host::Outgoing;
use crate::runtime::input::{BackupInput, BackupRequest, Respond};

/// Whether the path has the form of a backup request, even of an unknown one.
pub(super) fn is_request(path: &str) -> bool {
    path.strip_prefix("BACKUP.").is_some_and(|verb| !verb.contains('.'))
}

pub(super) fn request(ctx: Ctx, outgoing: &mut Outgoing, operation: Operation) {
    match operation {
        Operation::BackupInfo => submit(ctx, outgoing, Ok(()), |(), respond| BackupRequest::Info(respond)),
        Operation::BackupCreate => {
            let body = ctx.required_body();
            submit(ctx, outgoing, body, BackupRequest::Create);
        }
        Operation::BackupRestore => {
            let body = ctx.required_body().map(Box::new);
            submit(ctx, outgoing, body, BackupRequest::Restore);
        }
        _ => ctx.ignore(),
    }
}

fn submit<B, T: Body>(
    ctx: Ctx,
    outgoing: &mut Outgoing,
    body: Result<B, ApiError>,
    request: impl FnOnce(B, Respond<T>) -> BackupRequest,
) {
    match body {
        _ if ctx.shared.settings.load().backup.is_none() => {
            let error = ErrorCode::STREAM_GENERAL.because(format!(
                "backups are not configured on server {:?}; add a backup block to its jetstream block",
                ctx.shared.config.server_name
            ));
            ctx.answer::<T>(outgoing, Err(error));
        }
        Ok(body) => {
            let mailbox = Arc::clone(&ctx.shared.mailboxes.backups);
            let respond = ctx.then(|ctx, outgoing, result| ctx.answer(outgoing, result));
            mailbox.push(BackupInput::Request(request(body, respond)));
        }
        Err(error) => ctx.answer::<T>(outgoing, Err(error)),
    }
}
