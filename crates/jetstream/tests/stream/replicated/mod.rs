//! The stream as a replicated state machine.

mod cases;
mod group;
mod model;
