//! What every replica holds of a consumer. Nothing here knows the leader.

pub(super) mod agenda;
pub(super) mod apply;
pub(super) mod backlog;
pub(super) mod backup;
pub(super) mod checkpoint;
mod chunk;
pub(super) mod command;
pub(super) mod committed;
pub(super) mod definition;
pub(super) mod displaced;
pub(super) mod exhausted;
pub(super) mod format;
pub(super) mod info;
pub(super) mod initial_list;
pub(super) mod job;
pub(super) mod key;
pub(super) mod listing;
pub(super) mod passed;
pub(super) mod progress;
pub(super) mod replays;
pub(super) mod report;
pub(super) mod rules;
pub(super) mod sequences;
pub(super) mod settings;
pub(super) mod start;
pub(super) mod update;
