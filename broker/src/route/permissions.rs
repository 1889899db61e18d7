//! `cluster.permissions` on a route. They restrict interest, and so the messages that follow it.

use std::sync::Arc;

use protocol::client::encode;
use routing::permission::Permissions;

use super::{RouteService, info};
use crate::auth::lower_rules;
use crate::bus::Link;

/// The configured rules, with imports as `publish` and exports as `subscribe`.
pub(super) fn configured(service: &RouteService) -> Option<Arc<Permissions>> {
    let options = service.bus.options();
    let configured = options.cluster.as_ref()?.permissions.as_ref()?;
    let (publish, subscribe) = (lower_rules(&configured.import), lower_rules(&configured.export));
    Some(Arc::new(Permissions { publish, subscribe, responses: None }))
}

/// Applies reloaded rules to an open route. The new INFO makes the peer repeat the interest that was ignored.
pub(super) fn reload(service: &RouteService, route: &Link) {
    service.bus.set_route_permissions(route, configured(service));
    route.out.append(&encode::info(&info::for_route(service, &route.agreement.slot)));
    route.out.flush();
}
