//! The files of the store directory, and how they are read at the start.

pub(crate) mod catalogue_file;
pub(crate) mod discard;
pub(crate) mod draft;
pub(crate) mod evidence;
pub(crate) mod final_logs;
pub(crate) mod identity;
pub(crate) mod layout;
pub(crate) mod pace;
pub(crate) mod raft_log;
pub(crate) mod recovery;
pub(crate) mod set_aside;
pub(crate) mod stream_files;
pub(crate) mod stub;
