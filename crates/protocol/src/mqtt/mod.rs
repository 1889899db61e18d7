//! MQTT 3.1.1: packets, the conversion between topics and subjects, and Sparkplug B.
//!
//! The `mqtt-proto` codec is used only here. PUBLISH is read and written in place, because the codec copies its
//! topic and payload.

pub mod encode;
pub mod headers;
mod packet;
pub mod sparkplug;
pub mod topic;

pub use packet::{Ack, Connect, Limits, Packet, PacketError, Publish, Qos, Will, parse};
