//! Reads the metrics of autoscaler sources, for NatsAutoscalers and for the external metrics API.

pub mod consumer_lists;
pub mod need;
pub mod queue_groups;
pub mod read;
pub mod running;
pub mod wait_time;
