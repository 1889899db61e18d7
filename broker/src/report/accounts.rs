//! `/accountz` and `/accstatz`: the accounts of this server and their counters.

mod links;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use api::event::{DataStats, MsgBytes};
use api::monitor::{
    AccountDetail, AccountStamp, AccountStat, Accountz, AccountzOptions, Accstatz, AccstatzOptions,
    ClaimIssue, SublistStats,
};
use routing::account::Traffic;

use super::{PageError, count, now, signed, time};
use crate::base::clock;
use crate::bus::Account;
use crate::bus::accounts::{AccountJwt, Entry};
use crate::report::Reporter;

/// `/accountz`: all names, or one account in detail.
pub fn accountz(reporter: &Reporter, options: &AccountzOptions) -> Result<Accountz, PageError> {
    let mut page = Accountz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        system_account: reporter
            .bus
            .accounts
            .system()
            .map(|account| account.name().to_owned())
            .unwrap_or_default(),
        ..Accountz::default()
    };
    if options.account.is_empty() {
        page.accounts = reporter.bus.accounts.all().iter().map(|account| account.name().to_owned()).collect();
    } else {
        page.account_detail = Some(Box::new(detail(reporter, &options.account)?));
    }
    Ok(page)
}

/// One account in detail.
pub fn detail(reporter: &Reporter, name: &str) -> Result<AccountDetail, PageError> {
    let Entry { account, spec } =
        reporter.bus.accounts.entry(name).ok_or_else(|| PageError::UnknownAccount(name.to_owned()))?;
    let errors = reporter.bus.accounts.import_errors(name);
    let mut detail = AccountDetail {
        account_name: name.to_owned(),
        update_time: time(reporter.config_loaded().0),
        is_system: account.is_system(),
        complete: errors.is_empty(),
        jetstream_enabled: has_jetstream(reporter, name),
        leafnode_connections: i64::from(account.leafnodes()),
        client_connections: i64::from(account.connections()),
        subscriptions: count(account.interest.len()),
        mappings: links::mappings(&spec.mappings),
        stamp: spec.stamp.clone().map(|stamp| AccountStamp {
            subjects: stamp.subjects,
            trusted_leafnodes: stamp.trusted_leafnodes,
            trusted_routes: stamp.trusted_routes,
            trusted_gateways: stamp.trusted_gateways,
        }),
        exports: links::exports(&spec),
        imports: links::imports(&spec.imports, |index| errors.contains_key(&index)),
        name_tag: account.name_tag(),
        sublist_stats: Some(sublist_stats(&account)),
        ..AccountDetail::default()
    };
    if let Some(system) = reporter.bus.accounts.system().filter(|_| !account.is_system()) {
        detail.imports.extend(links::system_imports(name, system.name()));
    }
    if let Some(jwt) = &spec.jwt {
        add_claims(&mut detail, jwt);
    }
    Ok(detail)
}

fn add_claims(detail: &mut AccountDetail, jwt: &AccountJwt) {
    let (claims, now) = (&jwt.claims, clock::unix_seconds());
    let issue = |issue: jwt::Issue| ClaimIssue {
        blocking: issue.severity == jwt::Severity::Error,
        time_check: issue.severity == jwt::Severity::Time,
        description: issue.description,
    };
    detail.update_time = time(jwt.loaded);
    detail.expired = claims.is_expired(now);
    detail.jwt = jwt.token.to_string();
    detail.issuer_key.clone_from(&claims.issuer);
    detail.tags.clone_from(&claims.nats.tags);
    detail.decoded_jwt = Some(claims.to_json());
    detail.validation_result_jwt = claims.issues(now).into_iter().map(issue).collect();
    detail.revoked_user = links::revocations(&claims.nats.revocations);
}

fn has_jetstream(reporter: &Reporter, name: &str) -> bool {
    reporter.jetstream.get().is_some_and(|jetstream| jetstream.engine().directory().account(name).is_some())
}

/// `/accstatz`: counters of the accounts that have connections, or of all.
pub fn accstatz(reporter: &Reporter, options: &AccstatzOptions) -> Accstatz {
    let asked = |account: &Account| {
        (options.accounts.is_empty() || options.accounts.iter().any(|name| name == account.name()))
            && (options.include_unused || is_used(account))
    };
    let accounts = reporter.bus.accounts.all();
    Accstatz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        account_statz: accounts
            .iter()
            .filter(|account| asked(account))
            .map(|account| stat(account))
            .collect(),
    }
}

/// Whether the account has a client or leafnode on this server.
pub fn is_used(account: &Account) -> bool {
    account.connections() > 0 || account.leafnodes() > 0
}

/// Counters of one account.
pub fn stat(account: &Account) -> AccountStat {
    let (connections, leafnodes) = (i64::from(account.connections()), i64::from(account.leafnodes()));
    let (sent, received) = traffic(&account.traffic);
    AccountStat {
        account: account.name().to_owned(),
        name: account.name_tag(),
        conns: connections,
        leafnodes,
        total_conns: connections + leafnodes,
        num_subscriptions: count(account.interest.len()),
        sent,
        received,
        slow_consumers: signed(account.traffic.slow_consumers.load(Relaxed)),
    }
}

/// The account's sent and received traffic.
fn traffic(traffic: &Traffic) -> (DataStats, DataStats) {
    let pair = |messages: &AtomicU64, bytes: &AtomicU64| MsgBytes {
        msgs: signed(messages.load(Relaxed)),
        bytes: signed(bytes.load(Relaxed)),
    };
    let total = |shares @ [_, routes, gateways, leafs]: [MsgBytes; 4]| DataStats {
        msgs: shares.iter().fold(0, |sum, share| share.msgs.saturating_add(sum)),
        bytes: shares.iter().fold(0, |sum, share| share.bytes.saturating_add(sum)),
        routes: Some(routes),
        gateways: Some(gateways),
        leafs: Some(leafs),
    };
    let sent = total([
        pair(&traffic.sent_messages, &traffic.sent_bytes),
        pair(&traffic.route_sent_messages, &traffic.route_sent_bytes),
        pair(&traffic.gateway_sent_messages, &traffic.gateway_sent_bytes),
        pair(&traffic.leaf_sent_messages, &traffic.leaf_sent_bytes),
    ]);
    let received = total([
        pair(&traffic.received_messages, &traffic.received_bytes),
        pair(&traffic.route_received_messages, &traffic.route_received_bytes),
        pair(&traffic.gateway_received_messages, &traffic.gateway_received_bytes),
        pair(&traffic.leaf_received_messages, &traffic.leaf_received_bytes),
    ]);
    (sent, received)
}

/// Subscription trie statistics. Cache fields are zero because plans are cached per connection.
pub(super) fn sublist_stats(account: &Account) -> SublistStats {
    let stats = account.interest.stats();
    SublistStats {
        num_subscriptions: count(stats.len),
        num_inserts: stats.inserts,
        num_removes: stats.removes,
        num_matches: account.interest.lookups(),
        ..SublistStats::default()
    }
}

#[cfg(test)]
mod tests {
    use routing::account::Limits;

    use super::*;

    #[test]
    fn totals_include_the_share_of_routes() {
        let account = Account::new("A", false, Limits::default());
        for (counter, value) in [
            (&account.traffic.sent_messages, 5),
            (&account.traffic.sent_bytes, 50),
            (&account.traffic.route_sent_messages, 2),
            (&account.traffic.route_sent_bytes, 20),
            (&account.traffic.received_messages, 1),
            (&account.traffic.route_received_bytes, 7),
            (&account.traffic.slow_consumers, 3),
        ] {
            counter.store(value, Relaxed);
        }
        assert!(account.try_connect());
        let stat = stat(&account);
        assert_eq!((stat.sent.msgs, stat.sent.bytes), (7, 70));
        assert_eq!(stat.sent.routes, Some(MsgBytes { msgs: 2, bytes: 20 }));
        assert_eq!((stat.received.msgs, stat.received.bytes), (1, 7));
        assert_eq!((stat.conns, stat.total_conns, stat.slow_consumers), (1, 1, 3));
    }
}
