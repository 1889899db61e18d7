//! The one way to get rid of a replica's files. They are deleted only with evidence that no acknowledged message goes
//! with them, and are set aside otherwise.

use multiraft::GroupId;
use store::{Timestamp, disk, state_file};

use crate::storage::evidence::{Evidence, Proof};
use crate::storage::layout::{STREAMS, Storage};
use crate::storage::set_aside::{self, SetAsideCopy};

/// The copy that was set aside, if any.
pub(crate) type Discarded = Result<Option<SetAsideCopy>, state_file::Error>;

/// Empties the place of a closed replica. `now` names a copy that is set aside.
pub(crate) fn discard(storage: &Storage, group: GroupId, evidence: &Evidence, now: Timestamp) -> Discarded {
    let dir = storage.stream_dir(group);
    // If the group number can be used here again, a power loss must not bring back some of the files.
    let must_sync = match evidence {
        Evidence::Lacking(asset, doubt) => return set_aside::create(storage, asset, &doubt.to_string(), now),
        Evidence::Sufficient(_) if evidence.is_stream_deleted() => {
            storage.is_clustered && storage.disk.list(&dir).is_ok()
        }
        Evidence::Sufficient(_) => true,
    };
    storage.disk.remove_dir_all(&dir)?;
    if must_sync {
        storage.disk.sync_dir(&storage.dir.join(STREAMS))?;
    }
    Ok(None)
}

/// Deletes a copy that was set aside. Only an administrator can do that without a proof.
pub(crate) fn delete_set_aside(storage: &Storage, id: &str, _proof: Proof) -> disk::Result<()> {
    set_aside::remove(storage, id)
}
