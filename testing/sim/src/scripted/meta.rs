//! The meta group, membership and clocks.
