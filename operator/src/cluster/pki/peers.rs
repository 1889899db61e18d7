//! Keeps the client certificates of the built-in CA from joining as a route or gateway. Pure.
//!
//! Servers reload both guards, and link with servers that lack them, so an upgrade or rollback needs no restart. A
//! second CA would have to be exchanged with every linked cluster first.

use crd::NatsCluster;
use crd::conditions::{ConditionType, Finding, Reason, finding};

use crate::objects::files::{self, GATEWAY, ROUTES};

/// Whether the built-in CA verifies both the peers of this `listener` and clients, MQTT clients or leafnodes.
fn shares_ca(cluster: &NatsCluster, listener: &str) -> bool {
    let builtin = files::sources(cluster).filter(|(_, it)| it.secret.is_none() && it.cert_manager.is_none());
    let verifying: Vec<_> =
        builtin.map(|(name, _)| name).filter(|name| files::verifies(cluster, name)).collect();
    verifying.contains(&listener) && verifying.iter().any(|name| ![ROUTES, GATEWAY].contains(name))
}

fn are_routes_exposed(cluster: &NatsCluster) -> bool {
    let routes = &cluster.spec.routes;
    shares_ca(cluster, ROUTES) && routes.auth_secret_ref.is_none() && routes.generate_password.is_none()
}

/// Whether routes get a generated password. The servers of `extraRoutes` would not know it.
#[must_use]
pub fn needs_route_password(cluster: &NatsCluster) -> bool {
    are_routes_exposed(cluster) && cluster.spec.routes.extra_routes.is_empty()
}

/// `CertificatesValid`, if a guard is needed but would lock out servers that the operator does not manage.
#[must_use]
pub fn warning(cluster: &NatsCluster) -> Option<Finding> {
    let has_password = cluster.spec.gateway.as_ref().is_some_and(|gateway| gateway.auth_secret_ref.is_some());
    let (link, remedy) = if are_routes_exposed(cluster) && !needs_route_password(cluster) {
        ("route", "share a password with the servers of routes.extraRoutes through routes.authSecretRef")
    } else if shares_ca(cluster, GATEWAY) && !has_password && !files::checks_gateway_names(cluster) {
        ("gateway", "set gateway.authSecretRef on all clusters")
    } else {
        return None;
    };
    let message = format!(
        "a client certificate of the built-in CA can join as a {link} and use every account: {remedy}"
    );
    Some(finding(ConditionType::CertificatesValid, false, Reason::SharedCa, message))
}
