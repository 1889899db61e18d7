//! Consumers: their configuration and their state.

mod admit;
mod features;
mod validate;

pub use super::consumer_documents::*;
pub use admit::{
    Admission, Consumers, CreateSubject, StreamView, admit, create_request, upgrade_sourcing, validate_update,
};
pub use validate::{
    ACK_PENDING_DEFAULT, ACK_WAIT_DEFAULT, FLOW_CONTROL_HEARTBEAT, INACTIVE_THRESHOLD_DEFAULT,
    PRIORITY_TIMEOUT_DEFAULT, WAITING_DEFAULT, validate_create, with_defaults,
};
