//! Tests of Raft groups on one server and on several.

mod cluster;
mod single;
