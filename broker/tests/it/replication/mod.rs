//! Replicated JetStream on clusters of real processes.

mod faults;
