//! The stream as a replicated state machine.

mod cases;
mod fast_batches;
mod group;
mod model;
