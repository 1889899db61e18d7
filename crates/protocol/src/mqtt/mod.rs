//! MQTT 3.1.1 and 5: packets, their properties, the conversion to and from NATS subjects and headers, and Sparkplug B.
//!
//! The `mqtt-proto` codec is used only here. PUBLISH and properties are read and written in place, because the codec
//! copies them.

mod connect;
pub mod encode;
mod error;
mod fields;
pub mod headers;
mod packet;
pub mod properties;
mod reason;
pub mod sparkplug;
pub mod topic;

pub use connect::{Connect, Will, connect_version};
pub use error::PacketError;
pub use fields::{Qos, Version};
pub use packet::{Ack, Disconnect, Filter, Limits, Packet, Publish, RetainHandling, SHARED_PREFIX, parse};
pub use reason::Reason;
