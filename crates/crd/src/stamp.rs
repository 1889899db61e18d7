//! The subjects of an account whose messages name their verified publisher.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// Makes the servers name the publisher of a message in the header Myelin-Publisher. Clients of the account can then
/// no longer set that header, on any subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Stamp {
    /// The subjects to stamp, with wildcards.
    #[schemars(
        length(min = 1, max = 256),
        inner(length(max = 256), regex(pattern = r"^(([^\s.>][^\s.]*|>[^\s.]+)\.)*[^\s.]+$"))
    )]
    pub subjects: Vec<String>,
    /// Users of leafnodes whose stamps are kept. A name may end in `*`, as in `<namespace>.<NatsUser>.*`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub trusted_leafnodes: Vec<String>,
    /// Names of servers that do not stamp, such as nats-server, whose messages stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub trusted_routes: Vec<String>,
    /// Names of clusters that do not stamp, whose messages stay as they are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 512)))]
    pub trusted_gateways: Vec<String>,
}
