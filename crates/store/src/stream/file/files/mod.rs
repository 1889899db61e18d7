//! A stream's directory, its key and its single files, and the resources that all streams share.
//!
//! Nothing here knows the stream's state, so jobs and snapshots use it on other threads.

pub(super) mod block_file;
pub(super) mod cache;
pub(super) mod closing_disk;
pub(super) mod cold;
pub(super) mod key;
pub(super) mod missing;
pub(super) mod options;
pub(super) mod reader;
pub(super) mod reference;
pub(super) mod run;
pub(super) mod scan;
pub(super) mod shared;
pub(super) mod space;
