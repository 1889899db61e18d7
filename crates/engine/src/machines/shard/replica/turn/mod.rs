//! A replica's part of a turn: input, entries, effects and checkpoints.

mod checkpoint;
mod client_input;
mod effects;
mod entries;
