//! Events published in the system account. An event is built only if its subject has interest.

use std::sync::Arc;

use api::event::{
    AccountConnections, ClientInfo, ConnectEvent, DISCONNECT_TYPE, DataStats, DisconnectEvent, StatszMessage,
};
use serde::Serialize;

use super::answer::encode;
use super::server_info;
use crate::auth::Refusal;
use crate::base::convert::now;
use crate::bus::client_snapshot::{Snapshot, client_info};
use crate::bus::leafnodes::Leaf;
use crate::bus::{Account, Client, Role};
use crate::report::{accounts, statsz};
use crate::system::SystemService;

/// A client was bound to its account.
pub fn client_connected(service: &SystemService, client: &Arc<Client>) {
    let (Some(system), Some(binding)) = (service.bus.accounts.system(), client.binding()) else { return };
    account_connections(service, &system, &binding.account);
    let subject = format!("$SYS.ACCOUNT.{}.CONNECT", binding.account.name());
    send(service, &system, &subject, || {
        let client = client_info(&Snapshot::open(client));
        let info = server_info(service);
        ConnectEvent::new(service.bus.event_id(), info.time, info, client)
    });
}

/// A client's connection is over.
pub fn client_disconnected(service: &SystemService, client: &Arc<Client>) {
    let Some(system) = service.bus.accounts.system() else { return };
    let binding = client.binding();
    if let Some(binding) = &binding {
        account_connections(service, &system, &binding.account);
    }
    // Unauthenticated clients are attributed to the global account.
    let account =
        binding.map_or_else(|| service.bus.accounts.global(), |binding| Arc::clone(&binding.account));
    let subject = format!("$SYS.ACCOUNT.{}.DISCONNECT", account.name());
    send(service, &system, &subject, || {
        let snapshot = Snapshot::closed(client, now());
        disconnect_event(service, &snapshot, account.name(), snapshot.reason)
    });
}

/// A leafnode connection was registered.
pub fn leaf_connected(service: &SystemService, leaf: &Leaf) {
    let (Some(system), name) = (service.bus.accounts.system(), leaf.account.name()) else { return };
    account_connections(service, &system, &leaf.account);
    send(service, &system, &format!("$SYS.ACCOUNT.{name}.CONNECT"), || {
        let info = server_info(service);
        ConnectEvent::new(service.bus.event_id(), info.time, info, client_info(&leaf.snapshot()))
    });
    // On this event, older nats-server gateways switch the account to interest-only mode.
    let is_hub = leaf.link.leafnode().is_some_and(|leafnode| leafnode.role() == Role::Hub);
    if is_hub && service.bus.options().gateway.is_some() {
        let event = || serde_json::json!({"server": server_info(service), "acc": name});
        send(service, &system, &format!("$SYS.ACCOUNT.{name}.LEAFNODE.CONNECT"), event);
    }
}

/// A leafnode connection is over.
pub fn leaf_disconnected(service: &SystemService, leaf: &Leaf, snapshot: &Snapshot) {
    let (Some(system), name) = (service.bus.accounts.system(), leaf.account.name()) else { return };
    account_connections(service, &system, &leaf.account);
    let event = || disconnect_event(service, snapshot, name, snapshot.reason);
    send(service, &system, &format!("$SYS.ACCOUNT.{name}.DISCONNECT"), event);
}

/// A client or leafnode was refused. A failed auth callout is also reported in the service's account.
pub fn auth_failed(service: &SystemService, snapshot: impl Fn() -> Snapshot, refusal: &Refusal) {
    let accounts = &service.bus.accounts;
    let Some(system) = accounts.system() else { return };
    let event = |account: &str, reason: &str| disconnect_event(service, &snapshot(), account, reason);
    if let Refusal::Callout { account, reason, .. } = refusal
        && let Some(account) = accounts.get(account)
    {
        send(service, &account, "$SYS.ACCOUNT.CLIENT.AUTH.ERR", || event(account.name(), reason));
    }
    let subject = format!("$SYS.SERVER.{}.CLIENT.AUTH.ERR", service.bus.identity.id);
    send(service, &system, &subject, || event(accounts.global().name(), refusal.outcome().1.as_str()));
}

/// The server is about to stop.
pub fn shutdown(service: &SystemService) {
    about_server(service, "SHUTDOWN");
}

/// The server is about to send its clients away.
pub fn lame_duck(service: &SystemService) {
    about_server(service, "LAMEDUCK");
}

fn about_server(service: &SystemService, what: &str) {
    let Some(system) = service.bus.accounts.system() else { return };
    let subject = format!("$SYS.SERVER.{}.{what}", service.bus.identity.id);
    send(service, &system, &subject, || server_info(service));
}

/// Publishes the server's statistics.
pub(super) fn statistics(service: &SystemService, system: &Arc<Account>) {
    send(service, system, &statistics_subject(service), || StatszMessage {
        server: server_info(service),
        statsz: statsz::statsz(&service.reporter),
    });
}

/// Subject of the server's statistics.
pub(super) fn statistics_subject(service: &SystemService) -> String {
    format!("$SYS.SERVER.{}.STATSZ", service.bus.identity.id)
}

/// The number of connections of an account. Other servers listen on one subject, tools on the other.
pub(super) fn account_connections(service: &SystemService, system: &Arc<Account>, account: &Account) {
    let (name, _order) = (account.name(), service.connection_reports.lock());
    for subject in [format!("$SYS.SERVER.ACCOUNT.{name}.CONNS"), format!("$SYS.ACCOUNT.{name}.SERVER.CONNS")]
    {
        send(service, system, &subject, || {
            let info = server_info(service);
            AccountConnections::new(service.bus.event_id(), info.time, info, accounts::stat(account))
        });
    }
}

fn send<T: Serialize>(
    service: &SystemService,
    system: &Arc<Account>,
    subject: &str,
    event: impl FnOnce() -> T,
) {
    if !system.interest.has_interest(subject.as_bytes()) {
        return;
    }
    if let Some(payload) = encode(&event()) {
        service.bus.publish(system, subject.as_bytes(), None, &payload);
    }
}

fn disconnect_event(
    service: &SystemService,
    snapshot: &Snapshot,
    account: &str,
    reason: &str,
) -> DisconnectEvent {
    let info = server_info(service);
    DisconnectEvent {
        event_type: DISCONNECT_TYPE.to_owned(),
        id: service.bus.event_id(),
        timestamp: info.time,
        server: info,
        client: ClientInfo {
            account: account.to_owned(),
            name_tag: if account == snapshot.account { snapshot.account_name() } else { account }.to_owned(),
            stop: snapshot.stop.unwrap_or_default(),
            ..client_info(snapshot)
        },
        sent: DataStats::total(snapshot.in_msgs, snapshot.in_bytes),
        received: DataStats::total(snapshot.out_msgs, snapshot.out_bytes),
        reason: reason.to_owned(),
    }
}
