//! The objects that concern a whole cluster: the lists of its streams, and its named backups.

use serde::{Deserialize, Serialize};
use store::Timestamp;

use crate::error::Error;
use crate::names::{ClusterId, Hold, ListName, StreamDir, StreamId};
use crate::repository::Repository;
use crate::segment::{compress, decompress};

/// One cluster's directory.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The repository that holds it.
    pub repository: Repository,
    /// Its id.
    pub id: ClusterId,
}

/// The streams that existed from a list's time until the next list.
#[derive(Serialize, Deserialize)]
struct List {
    streams: Vec<StreamId>,
}

/// The ids of the clusters in a repository, ascending.
pub async fn clusters(repository: &Repository) -> Result<Vec<ClusterId>, Error> {
    Ok(parse_sorted(&repository.directories("").await?, |name| name.parse().ok()))
}

fn parse_sorted<T: Ord>(names: &[String], parse: impl Fn(&str) -> Option<T>) -> Vec<T> {
    let mut parsed: Vec<T> = names.iter().filter_map(|name| parse(name)).collect();
    parsed.sort_unstable();
    parsed
}

impl Cluster {
    /// See [`Repository::with_plain_objects`].
    #[must_use]
    pub fn with_plain_objects(&self) -> Self {
        Self { repository: self.repository.with_plain_objects(), id: self.id }
    }

    /// Fails unless an object that is written now can be read. A denied object is worth replacing only then.
    pub async fn confirm_reads(&self) -> Result<(), Error> {
        let key = format!("{}/probe", self.id);
        self.repository.put(&key, Vec::new()).await?;
        self.repository.probe(&key).await
    }

    /// The stream lists, ascending.
    pub async fn lists(&self) -> Result<Vec<ListName>, Error> {
        let names = self.repository.objects(&format!("{}/lists", self.id)).await?;
        Ok(parse_sorted(&names, ListName::parse))
    }

    /// Reads a stream list.
    pub async fn read_list(&self, list: ListName) -> Result<Vec<StreamId>, Error> {
        let key = list.key(self.id);
        let (frames, _) = self.repository.get(key.clone()).await?;
        let list = decompress(&frames)
            .and_then(|content| serde_json::from_slice::<List>(&content).map_err(|error| error.to_string()));
        Ok(list.map_err(|reason| self.repository.damaged(&key, reason))?.streams)
    }

    /// Records the streams that exist at the list's time.
    pub async fn write_list(&self, list: ListName, streams: Vec<StreamId>) -> Result<(), Error> {
        let document =
            serde_json::to_vec(&List { streams }).map_err(|error| Error::Stream(error.to_string()))?;
        self.repository.put(&list.key(self.id), compress(&[&document])).await
    }

    /// The named backups, oldest first. Expired ones may be among them.
    pub async fn holds(&self) -> Result<Vec<Hold>, Error> {
        Ok(parse_sorted(&self.repository.objects(&format!("{}/holds", self.id)).await?, Hold::parse))
    }

    /// The unexpired backup with this name.
    pub async fn hold(&self, name: &str, now: Timestamp) -> Result<Option<Hold>, Error> {
        Ok(self.holds().await?.into_iter().find(|hold| hold.is_named(name) && hold.until > now))
    }

    /// The time of the backup with this name.
    pub async fn time_of(&self, name: &str, now: Timestamp) -> Result<Timestamp, Error> {
        self.hold(name, now).await?.map(|hold| hold.time).ok_or_else(|| {
            let url = self.repository.url(&self.id.to_string());
            Error::NotFound(format!(
                "{url} has no backup {name:?}, or it has expired; `myelin backup list` shows the names. For the \
                 backup of an earlier cluster, set --cluster-id or sourceClusterId"
            ))
        })
    }

    /// Reads the name of a backup.
    pub async fn hold_name(&self, hold: &Hold) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(&self.repository.get(hold.key(self.id)).await?.0).into_owned())
    }

    /// Keeps the state at `time` until `until`.
    pub async fn write_hold(&self, name: &str, time: Timestamp, until: Timestamp) -> Result<Hold, Error> {
        let hold = Hold::new(name, time, until);
        self.repository.put(&hold.key(self.id), name.into()).await?;
        Ok(hold)
    }

    /// The directories of all streams, including deleted ones, ascending.
    pub async fn stream_dirs(&self) -> Result<Vec<StreamDir>, Error> {
        let names = self.repository.directories(&format!("{}/streams", self.id)).await?;
        Ok(parse_sorted(&names, |name| StreamDir::parse(self.id, name)))
    }
}
