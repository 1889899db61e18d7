//! JetStream documents: configurations, states, requests, responses and advisories.
//!
//! Names, order and omission of fields are those of the reference. Counts that may be negative in a request are signed
//! here too, so that validation can refuse them with the text that clients know.

pub mod account;
pub mod advisory;
pub mod backup;
mod body;
pub mod client;
pub mod cluster;
pub mod consumer;
mod consumer_documents;
pub mod dead_letters;
pub mod decode;
pub mod health;
pub mod job_requests;
pub mod jobs;
pub mod limits;
pub mod metadata;
mod metadata_options;
pub mod name;
pub mod option_keys;
pub mod publish_scope;
mod quote;
pub mod request;
pub mod response;
pub mod staging;
pub mod stream;
mod stream_documents;
mod stream_policies;
mod subjects;

/// Level of the API that this server speaks. Clients choose features by it.
pub const API_LEVEL: i64 = 5;

/// The stream of an account's MQTT messages with QoS 1 and 2.
pub const MQTT_MESSAGES: &str = "$MQTT_msgs";

/// The start of the `Nats-Msg-Id` of a replayed dead letter.
pub const REPLAY_ID_PREFIX: &str = "replay:";
/// A number in such a message. The stream remembers the last id of each lane beyond its duplicate window, so a replay reuses
/// a lane only after it has deleted the dead letter.
pub const REPLAY_LANE_HEADER: &str = "Myelin-Replay-Lane";

/// A policy with a fixed set of texts.
macro_rules! policy {
    ($(#[$doc:meta])* $name:ident { $(#[$first_doc:meta])* $first:ident = $first_text:literal,
        $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)* }) => {
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
        $(#[$doc])*
        pub enum $name {
            $(#[$first_doc])*
            #[default]
            #[serde(rename = $first_text)]
            $first,
            $($(#[$variant_doc])* #[serde(rename = $text)] $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: [Self; [$first_text, $($text),*].len()] = [Self::$first, $(Self::$variant),*];

            /// The text of the policy on the wire.
            pub fn as_str(self) -> &'static str {
                match self {
                    Self::$first => $first_text,
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    };
}
pub(crate) use policy;
