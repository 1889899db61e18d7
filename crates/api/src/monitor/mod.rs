//! Monitoring documents, one module a page, and the options each page takes.
//!
//! Options come from an HTTP query ([`crate::query::Query`]) or from the JSON body of a system request
//! ([`crate::json::decode_options`]); the names differ, the resulting types do not.

pub mod account;
pub mod connz;
pub mod demand;
pub mod gatewayz;
pub mod health;
pub mod jsz;
pub mod leafz;
pub mod links;
mod ocsp;
mod page;
pub mod raftz;
mod rebalance;
mod runtime;
pub mod subsz;
mod upgrade;
pub mod varz;

pub use account::{
    AccountDetail, AccountExport, AccountImport, AccountMapping, AccountStamp, AccountStat, Accountz,
    AccountzOptions, Accstatz, AccstatzOptions, ClaimIssue,
};
pub use connz::{ConnInfo, ConnSort, ConnState, Connz, ConnzOptions, Proxy, SubDetail, TlsPeerCert};
pub use demand::{Demandz, DemandzOptions, SubjectDemand};
pub use gatewayz::{
    AccountGatewayz, GatewayVarz, Gatewayz, GatewayzOptions, RemoteGatewayVarz, RemoteGatewayz,
};
pub use health::{HealthError, HealthErrorKind, HealthStatus, HealthzOptions, JetStreamFault};
pub use jsz::{
    JetStreamAccount, JetStreamConfig, JetStreamLimits, JetStreamStats, JetStreamVarz, Jsz, JszOptions,
    MetaClusterInfo, MetaSnapshotStats, RaftGroupDetail, ServerFaults, StreamDetail, WorkingMemory,
};
pub use leafz::{LeafInfo, Leafz, LeafzOptions};
pub use links::{RouteInfo, Routez, RoutezOptions, SubjectPermission};
pub use ocsp::OcspCacheVarz;
pub use page::{LIMIT_DEFAULT, OptionsError, Page};
pub use raftz::{Raftz, RaftzGroup, RaftzOptions, RaftzPeer};
pub use rebalance::{RebalanceInfo, RebalanceMove, RebalanceState};
pub use runtime::{Expvarz, Ipqueuesz, IpqueueszOptions, Profilez, QueueStatus};
pub use subsz::{SublistStats, Subsz, SubszOptions};
pub use upgrade::{UpgradeInfo, UpgradeState};
pub use varz::{ClusterVarz, DiskIoWaitStats, Empty, KindCounts, MqttVarz, ProxiesVarz, Varz, WebSocketVarz};
