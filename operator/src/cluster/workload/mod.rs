//! The StatefulSet and the objects around it.

pub mod network;
