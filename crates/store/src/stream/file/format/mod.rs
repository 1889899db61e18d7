//! The encodings of blocks, indexes, runs and checkpoints. Nothing here accesses a file.

pub(super) mod bitmap;
pub(super) mod chunk;
pub(super) mod encoding;
pub(super) mod frames;
pub(super) mod index;
pub(super) mod index_file;
pub(super) mod journal;
pub(super) mod layout;
pub(super) mod meta;
pub(super) mod names;
pub(super) mod packed;
pub(super) mod postings;
pub(super) mod record;
pub(super) mod slices;
pub(super) mod table;
