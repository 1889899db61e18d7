//! `/routez`: the connections to other servers of the cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::Time;
use api::duration::{short_text, uptime_text};
use api::monitor::{RouteInfo, Routez, RoutezOptions, SubDetail, SubjectPermission};
use config::options;

use super::{count, now, signed, text, time};
use crate::bus::{InterestKey, Link};
use crate::report::Reporter;
use crate::transport::compression::mode_name;

/// `/routez`.
pub fn routez(reporter: &Reporter, options: &RoutezOptions) -> Routez {
    let configured = reporter.bus.options();
    let permissions = configured.cluster.as_ref().and_then(|cluster| cluster.permissions.as_ref());
    let (links, now) = (&reporter.bus.links, now());
    let list = |mut routes: Vec<Arc<Link>>| -> Vec<RouteInfo> {
        routes.sort_unstable_by_key(|route| route.id);
        let with_permissions = |route: &Arc<Link>| {
            let [import, export] = links
                .permissions(&route.agreement.peer_id)
                .map(|announced| announced.map(|own| SubjectPermission { allow: own.allow, deny: own.deny }));
            let is_configured = route.configured || links.is_configured(&route.agreement.peer_id);
            let did_solicit = route.solicited || is_configured;
            RouteInfo { import, export, is_configured, did_solicit, ..describe(route, *options, now) }
        };
        routes.iter().map(with_permissions).collect()
    };
    let routes = list(links.routes());
    Routez {
        server_id: reporter.bus.identity.id.clone(),
        server_name: reporter.bus.identity.name.clone(),
        now,
        import: permissions.and_then(|permissions| permission(&permissions.import)),
        export: permissions.and_then(|permissions| permission(&permissions.export)),
        num_routes: signed(routes.len() as u64),
        routes,
        replication: list(links.replication()),
    }
}

fn describe(route: &Link, options: RoutezOptions, now: Time) -> RouteInfo {
    let start = time(route.started_unix);
    let last = time(route.last_active_unix());
    let sent = route.sent();
    let mut info = RouteInfo {
        rid: route.id,
        remote_id: route.agreement.peer_id.clone(),
        remote_name: route.agreement.peer_name.clone(),
        ip: route.peer.ip().to_canonical().to_string(),
        port: i32::from(route.peer.port()),
        start,
        last_activity: last,
        rtt: route.rtt().map(short_text).unwrap_or_default(),
        uptime: uptime_text(now.saturating_since(start)),
        idle: uptime_text(now.saturating_since(last)),
        pending_size: signed(route.out.pending() as u64),
        in_msgs: signed(route.received.messages.load(Relaxed)),
        out_msgs: signed(sent.messages),
        in_bytes: signed(route.received.bytes.load(Relaxed)),
        out_bytes: signed(sent.bytes),
        account: route.account().unwrap_or_default().to_owned(),
        compression: mode_name(*route.compression.lock()).to_owned(),
        ..RouteInfo::default()
    };
    let interest = route.interest.lock();
    info.subscriptions = count(interest.len());
    if options.subscriptions_detail {
        info.subscriptions_list_detail = interest.keys().map(|key| subscription(key, route)).collect();
    } else if options.subscriptions {
        info.subscriptions_list = interest.keys().map(|key| text(&key.subject)).collect();
    }
    drop(interest);
    info.subscriptions_list.sort_unstable();
    info.subscriptions_list_detail.sort_unstable_by(|a, b| a.sid.cmp(&b.sid));
    info
}

/// A peer names its interest by account, subject and queue, not by a number of its own.
fn subscription(key: &InterestKey, route: &Link) -> SubDetail {
    let parts = [Some(&b"R"[..]), Some(&key.account), Some(&key.subject), key.queue.as_deref()];
    SubDetail {
        subject: text(&key.subject),
        queue: key.queue.as_deref().map(text).unwrap_or_default(),
        sid: text(&parts.into_iter().flatten().collect::<Vec<_>>().join(&b' ')),
        cid: route.id,
        ..SubDetail::default()
    }
}

/// Converts route permissions. `None` if unrestricted.
fn permission(configured: &options::SubjectPermission) -> Option<SubjectPermission> {
    let texts = |rules: &[options::SubjectRule]| rules.iter().map(|rule| rule.subject.clone()).collect();
    let permission = SubjectPermission {
        allow: texts(configured.allow.as_deref().unwrap_or(&[])),
        deny: texts(&configured.deny),
    };
    (permission != SubjectPermission::default()).then_some(permission)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_show_only_where_there_are_some() {
        assert_eq!(permission(&options::SubjectPermission::default()), None);
        let rule = |subject: &str| options::SubjectRule { subject: subject.to_owned(), queue: None };
        let configured =
            options::SubjectPermission { allow: Some(vec![rule("a.>")]), deny: vec![rule("a.b")] };
        let shown = permission(&configured).unwrap();
        assert_eq!((shown.allow, shown.deny), (vec!["a.>".to_owned()], vec!["a.b".to_owned()]));
    }
}
