//! The id under which a server without a cluster stores its backups.

use store::state_file::Kind;

use crate::runtime::shared::Shared;

const FILE: Kind<'static> = Kind { magic: *b"MYELNBID", version: 1, name: "backup-id" };

/// Reads the id, or creates one. Zero until the server serves.
pub(super) fn load(shared: &Shared) -> Result<u64, String> {
    if !shared.cluster.is_serving() {
        return Ok(0);
    }
    let remedy = "delete the file to start a new backup beside the old one";
    let stored = shared.storage.read_state(&FILE).map_err(|error| format!("{error}; {remedy}"))?;
    if let Some(bytes) = stored {
        let bytes =
            <[u8; 8]>::try_from(&bytes[..]).map_err(|_| format!("{} is damaged; {remedy}", FILE.name))?;
        return Ok(u64::from_le_bytes(bytes));
    }
    let id = shared.host.random().max(1);
    shared.storage.write_state(&FILE, &id.to_le_bytes()).map_err(|error| error.to_string())?;
    Ok(id)
}
