//! Service latency tracking.
