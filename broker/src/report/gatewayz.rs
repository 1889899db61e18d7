//! `/gatewayz`, and the gateway sections of `/varz` and of the server statistics.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use api::Time;
use api::duration::{short_text, uptime_text};
use api::event::{DataStats, GatewayStat};
use api::monitor::{
    AccountGatewayz, ConnInfo, GatewayVarz, Gatewayz, GatewayzOptions, RemoteGatewayVarz, RemoteGatewayz,
    SubDetail,
};
use config::options::{RemoteGateway, RouteUrl};

use super::{count, now, signed, text, time};
use crate::bus::client_snapshot::certificates;
use crate::bus::gateways::{Connection, EVERYTHING, Mode};
use crate::report::Reporter;

/// The number of declined subjects at which nats-server switches an account to interest-only mode.
const INTEREST_ONLY_THRESHOLD: i64 = 1000;

/// `/gatewayz`.
pub fn gatewayz(reporter: &Reporter, options: &GatewayzOptions) -> Gatewayz {
    let gateways = &reporter.bus.gateways;
    let (host, port) =
        gateways.own_address().and_then(|address| address.rsplit_once(':')).unwrap_or_default();
    let mut page = Gatewayz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        name: gateways.name().unwrap_or_default().to_owned(),
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().unwrap_or_default(),
        ..Gatewayz::default()
    };
    for connection in gateways.outbounds().into_iter().chain(gateways.inbounds()) {
        if !options.name.is_empty() && options.name != connection.cluster {
            continue;
        }
        let lists_accounts = options.accounts || !options.account_name.is_empty();
        let remote = RemoteGatewayz {
            configured: connection.link.configured,
            connection: describe(&connection, page.now),
            accounts: if lists_accounts { accounts(reporter, &connection, options) } else { Vec::new() },
        };
        if connection.link.solicited {
            page.outbound_gateways.insert(connection.cluster.clone(), remote);
        } else {
            page.inbound_gateways.entry(connection.cluster.clone()).or_default().push(remote);
        }
    }
    page
}

fn describe(connection: &Connection, now: Time) -> ConnInfo {
    let Connection { link, tls, .. } = connection;
    let start = time(link.started_unix);
    let last = time(link.last_active_unix());
    let sent = link.out.sent();
    ConnInfo {
        cid: link.id,
        kind: "Gateway".to_owned(),
        ip: link.peer.ip().to_canonical().to_string(),
        port: i32::from(link.peer.port()),
        start,
        last_activity: last,
        rtt: link.rtt().map(short_text).unwrap_or_default(),
        uptime: uptime_text(now.saturating_since(start)),
        idle: uptime_text(now.saturating_since(last)),
        pending_bytes: signed(link.out.pending() as u64),
        in_msgs: signed(link.received.messages.load(Relaxed)),
        out_msgs: signed(sent.messages),
        in_bytes: signed(link.received.bytes.load(Relaxed)),
        out_bytes: signed(sent.bytes),
        subscriptions: count(link.interest.lock().len()),
        name: link.agreement.peer_id.clone(),
        tls_version: tls.as_ref().map(|tls| tls.version().to_owned()).unwrap_or_default(),
        tls_cipher_suite: tls.as_ref().map(|tls| tls.cipher_suite().to_owned()).unwrap_or_default(),
        tls_peer_certs: tls.as_ref().map(certificates).unwrap_or_default(),
        ..ConnInfo::default()
    }
}

fn accounts(reporter: &Reporter, connection: &Connection, options: &GatewayzOptions) -> Vec<AccountGatewayz> {
    let is_wanted = |name: &str| options.account_name.is_empty() || options.account_name == name;
    let entry = |name: &str, mode, declined: usize| AccountGatewayz {
        name: name.to_owned(),
        interest_mode: mode_name(mode).to_owned(),
        no_interest_count: signed(declined as u64),
        interest_only_threshold: INTEREST_ONLY_THRESHOLD,
        ..AccountGatewayz::default()
    };
    let modes = connection.modes.read();
    let named = modes.accounts().filter(|(name, ..)| is_wanted(name));
    let mut accounts: BTreeMap<_, _> =
        named.map(|(name, mode, declined)| (name.to_owned(), entry(name, mode, declined))).collect();
    // An account without subscriptions is never named on the connection, unless the peer is optimistic.
    for account in reporter.bus.accounts.all().iter().filter(|_| !connection.is_optimistic) {
        if is_wanted(account.name()) {
            accounts
                .entry(account.name().to_owned())
                .or_insert_with_key(|name| entry(name, Mode::InterestOnly, 0));
        }
    }
    for key in connection.link.interest.lock().keys() {
        let name = text(&key.account);
        let mode = modes.mode(&name);
        let is_stand_in =
            mode != Mode::InterestOnly && key.queue.is_none() && *key.subject == *EVERYTHING.subject;
        if is_stand_in || !is_wanted(&name) {
            continue;
        }
        let account = accounts.entry(name).or_insert_with_key(|name| entry(name, mode, 0));
        account.num_subs += 1;
        account.num_queue_subs += i64::from(key.queue.is_some());
        let subject = || text(&key.subject);
        if options.subscriptions {
            account.subscriptions_list.push(subject());
        } else if options.subscriptions_detail {
            let queue = key.queue.as_deref().map(text).unwrap_or_default();
            let detail =
                SubDetail { subject: subject(), queue, cid: connection.link.id, ..SubDetail::default() };
            account.subscriptions_list_detail.push(detail);
        }
    }
    drop(modes);
    for account in accounts.values_mut() {
        account.subscriptions_list.sort_unstable();
        account
            .subscriptions_list_detail
            .sort_unstable_by(|a, b| (&a.subject, &a.queue).cmp(&(&b.subject, &b.queue)));
    }
    accounts.into_values().collect()
}

const fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Optimistic => "Optimistic",
        Mode::Transitioning => "Transitioning",
        Mode::InterestOnly => "Interest-Only",
    }
}

/// The traffic to and from each cluster that has an outbound connection.
pub(super) fn statistics(reporter: &Reporter) -> Vec<GatewayStat> {
    let inbounds = reporter.bus.gateways.inbounds();
    let describe = |outbound: &Connection| {
        let links = || {
            inbounds.iter().filter(|inbound| inbound.cluster == outbound.cluster).map(|inbound| &inbound.link)
        };
        let sent = outbound.link.out.sent();
        GatewayStat {
            gwid: outbound.link.id,
            name: outbound.cluster.clone(),
            sent: DataStats::total(signed(sent.messages), signed(sent.bytes)),
            received: DataStats::total(
                signed(links().map(|link| link.received.messages.load(Relaxed)).sum()),
                signed(links().map(|link| link.received.bytes.load(Relaxed)).sum()),
            ),
            inbound_connections: signed(links().count() as u64),
        }
    };
    reporter.bus.gateways.outbounds().iter().map(|outbound| describe(outbound)).collect()
}

/// The settings for `/varz`, without those that `/varz` formats alike for every listener.
pub(super) fn settings(reporter: &Reporter, options: &config::options::Gateway) -> GatewayVarz {
    let remote = |remote: &RemoteGateway| RemoteGatewayVarz {
        name: remote.name.clone(),
        tls_timeout: remote.tls.as_ref().map_or(0.0, |tls| tls.timeout.as_secs_f64()),
        urls: if remote.name == options.name {
            remote.urls.iter().map(RouteUrl::authority).collect()
        } else {
            reporter.bus.gateways.directory().addresses(&remote.name)
        },
    };
    GatewayVarz {
        name: options.name.clone(),
        host: options.listen.host.clone(),
        port: reporter.gateway_service.address().map_or(0, |address| i32::from(address.port())),
        auth_timeout: options.auth_timeout().as_secs_f64(),
        tls_required: options.tls.is_some(),
        tls_verify: options.tls.is_some(),
        advertise: options.advertise.clone().unwrap_or_default(),
        connect_retries: i64::from(options.connect_retries),
        gateways: options.remotes.iter().map(remote).collect(),
        reject_unknown: options.reject_unknown,
        write_deadline: options.write_deadline.unwrap_or_default(),
        ..GatewayVarz::default()
    }
}
