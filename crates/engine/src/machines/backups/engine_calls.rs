//! Futures for the work that runs on other threads: shards, the meta machine and disk jobs.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use api::ApiError;
use api::error::jetstream::ErrorCode;
use api::jetstream::request::StreamInfoDetails;
use futures::channel::oneshot;
use jetstream::{Request, Response, Stream};
use multiraft::GroupId;

use crate::base::host::{Now, Outgoing};
use crate::catalogue::Asset;
use crate::runtime::input::{Change, ClientInput, ControlInput, MetaInput, Respond, ShardInput, Task};
use crate::runtime::shared::Shared;

/// A request without an answer counts as one to a former leader.
async fn ask<T: Send + 'static>(send: impl FnOnce(Respond<T>)) -> Result<T, ApiError> {
    let (sender, receiver) = oneshot::channel();
    send(Box::new(|_, result| drop(sender.send(result))));
    receiver.await.unwrap_or_else(|_| Err(ErrorCode::CLUSTER_NOT_LEADER.into()))
}

/// Succeeds once a quorum has confirmed the local replica's leadership, and it has applied all earlier changes.
/// Returns the sequences that the replica lists as lost.
pub(super) async fn stream_barrier(shared: &Shared, group: GroupId) -> Result<Vec<u64>, ApiError> {
    let request = Box::new(Request::StreamInfo(StreamInfoDetails::default()));
    let input = |respond| ShardInput::Stream(group, ClientInput::Request(request, respond).into());
    Ok(match ask(|respond| shared.mailboxes.shard(group).push_request(input(respond))).await? {
        Response::StreamPage { info, .. } => info.state.lost.unwrap_or_default().msgs,
        _ => Vec::new(),
    })
}

/// Sends a change to the meta machine.
pub(super) async fn change(shared: &Shared, change: Change) -> Result<Option<Arc<Asset>>, ApiError> {
    ask(|respond| shared.mailboxes.meta.push(MetaInput::Change(Box::new(change), respond))).await
}

/// Runs `work` on the stream's shard, between two log entries. `None` unless the local replica leads.
pub(super) async fn on_leader<T: Send + 'static>(
    shared: &Shared,
    group: GroupId,
    work: impl FnOnce(&mut Stream, Now) -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = oneshot::channel();
    let call = move |stream: &mut Stream, now| drop(sender.send(work(stream, now)));
    shared.mailboxes.post(group, ControlInput::Task(Box::new(Once(Some(call)))));
    receiver.await.ok()
}

struct Once<F>(Option<F>);

impl<F: FnOnce(&mut Stream, Now) + Send> Task for Once<F> {
    fn poll(&mut self, stream: Option<&mut Stream>, _: &mut Outgoing, now: Now) -> Option<Duration> {
        self.0.take()?(stream.filter(|stream| stream.is_leading())?, now);
        None
    }
}

/// Runs work that waits for the disk.
pub(super) async fn in_background<T: Send + 'static>(
    shared: &Shared,
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let (sender, receiver) = oneshot::channel();
    shared.host.spawn(Box::new(move || {
        if let Ok(result) = catch_unwind(AssertUnwindSafe(work)) {
            drop(sender.send(result));
        }
    }));
    receiver.await.unwrap_or_else(|_| Err(ErrorCode::STREAM_RESTORE.because("internal server error")))
}
