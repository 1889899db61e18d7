//! Requests about one account.

use api::event::AccountConnections;
use api::monitor::{
    AccstatzOptions, ConnzOptions, DemandzOptions, Empty, JszOptions, LeafzOptions, SubszOptions,
};

use super::answer::{Answer, page, plain};
use super::{demand, server_info};
use crate::report::{accounts, connz, jsz, leafz, subsz};
use crate::system::SystemService;

/// Builds a response from the account name and request body. `None` sends no response.
pub(super) type AccountHandler = fn(&SystemService, &str, &[u8]) -> Option<Answer>;

/// Requests about an account.
pub(super) const PAGES: [(&str, AccountHandler); 8] = [
    ("CONNZ", connections),
    ("DEMANDZ", |service, name, body| {
        page(service, body, |options: &DemandzOptions| {
            demand::demandz(service, &DemandzOptions { acc: name.to_owned(), ..options.clone() })
        })
    }),
    ("SUBSZ", subscriptions),
    ("STATZ", counters),
    ("INFO", |service, name, body| {
        page(service, body, |_: &Empty| accounts::detail(&service.reporter, name))
    }),
    ("CONNS", connection_count),
    ("LEAFZ", |service, name, body| {
        page(service, body, |options: &LeafzOptions| {
            Ok(leafz::leafz(&service.reporter, &LeafzOptions { account: name.to_owned(), ..options.clone() }))
        })
    }),
    ("JSZ", |service, name, body| {
        page(service, body, |options: &JszOptions| jsz::of_account(&service.reporter, name, options))
    }),
];

/// Stands for all accounts: the body may name some.
const ALL: &str = "PING";

fn connections(service: &SystemService, name: &str, body: &[u8]) -> Option<Answer> {
    page(service, body, |options: &ConnzOptions| {
        let mut options = options.clone();
        if name != ALL {
            options.acc = name.to_owned();
        }
        connz::connz(&service.reporter, &options)
    })
}

/// Account SUBSZ always lists the subscriptions.
fn subscriptions(service: &SystemService, name: &str, body: &[u8]) -> Option<Answer> {
    page(service, body, |options: &SubszOptions| {
        let options = SubszOptions { account: name.to_owned(), subscriptions: true, ..options.clone() };
        subsz::subsz(&service.reporter, &options)
    })
}

/// Silent where none of the accounts has a connection, unless those are asked for.
fn counters(service: &SystemService, name: &str, body: &[u8]) -> Option<Answer> {
    let mut is_empty = false;
    let answer = page(service, body, |options: &AccstatzOptions| {
        let mut options = options.clone();
        if name != ALL {
            options.accounts = vec![name.to_owned()];
        }
        let page = accounts::accstatz(&service.reporter, &options);
        is_empty = page.account_statz.is_empty() && !options.include_unused;
        Ok(page)
    });
    answer.filter(|_| !is_empty)
}

/// Asked by other servers that add up the connections of an account; those without any need not answer.
fn connection_count(service: &SystemService, name: &str, _: &[u8]) -> Option<Answer> {
    let account = service.bus.accounts.get(name).filter(|account| accounts::is_used(account))?;
    let info = server_info(service);
    let id = service.bus.event_id();
    plain(&AccountConnections::new(id, info.time, info, accounts::stat(&account)))
}
