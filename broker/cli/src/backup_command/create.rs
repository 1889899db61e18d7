//! `myelin backup create`.

use api::jetstream::backup::{self, Created, Info, State};

use super::error::Error;
use super::options::Create;
use super::servers::{POLL_PAUSE, Servers};
use crate::command::output::{Progress, counted, size};
use crate::command::print;

pub(super) async fn run(servers: &Servers, options: &Create) -> Result<(), Error> {
    let name = &options.name;
    let request =
        backup::Create { name: name.clone(), keep_for: options.keep_for.unwrap_or_default().into() };
    let (mut progress, mut uploaded_before) = (Progress::new(), None);
    loop {
        let status: Created = servers.request("CREATE", &request).await?;
        match status.state {
            State::Completed => {
                let (time, until) = (status.time.unwrap_or_default(), status.kept_until.unwrap_or_default());
                let saved = match status.streams {
                    0 => "It existed already, or the cluster has no file streams.".to_owned(),
                    count => format!("Saved {}.", counted(count, "stream")),
                };
                let cluster = status.cluster_id;
                print(&format!(
                    "Backup {name:?} of cluster {cluster} is from {time}, and is kept until {until}."
                ));
                print(&saved);
                return Ok(());
            }
            State::Failed => return Err(Error::Failed(status.message)),
            State::Running | State::Waiting => {}
        }
        // One large stream shows its progress only in the cluster's total.
        let uploaded = servers.request::<Info>("INFO", &()).await?.uploaded_bytes;
        let uploaded = size(uploaded.saturating_sub(*uploaded_before.get_or_insert(uploaded)));
        let Created { streams, streams_done, message, .. } = status;
        let delay = if message.is_empty() { "" } else { "; retrying: " };
        progress
            .show(format!("Saved {streams_done} of {streams} streams; uploaded {uploaded}{delay}{message}"));
        tokio::time::sleep(POLL_PAUSE).await;
    }
}
