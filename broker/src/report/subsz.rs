//! `/subsz`: subscription statistics and, on request, the local subscriptions.

use std::ops::Range;
use std::sync::Arc;

use api::monitor::{OptionsError, SubDetail, SublistStats, Subsz, SubszOptions};
use routing::interest::Side;

use super::accounts::sublist_stats;
use super::{PageError, count, now, signed, text};
use crate::bus::Import;
use crate::bus::client_snapshot::describe_subscription;
use crate::bus::{Account, Sink, Subscription};
use crate::report::Reporter;

/// `/subsz`.
pub fn subsz(reporter: &Reporter, options: &SubszOptions) -> Result<Subsz, PageError> {
    let test = options.test.as_bytes();
    if !test.is_empty() && !subject::is_literal(test) {
        return Err(OptionsError::TestSubject(options.test.clone()).into());
    }
    let accounts = if options.account.is_empty() {
        reporter.bus.accounts.all()
    } else {
        reporter.bus.accounts.get(&options.account).into_iter().collect()
    };
    let page = options.page();
    let mut document = Subsz {
        server_id: reporter.bus.identity.id.clone(),
        now: now(),
        stats: total_stats(&accounts),
        offset: page.offset,
        limit: page.limit,
        ..Subsz::default()
    };
    if options.subscriptions {
        let (total, list) = list(&accounts, test, page.range(usize::MAX));
        document.total = signed(total as u64);
        document.subscriptions_list = list;
    }
    Ok(document)
}

/// Counts the local subscriptions and imports that match, and describes those on the page.
fn list(accounts: &[Arc<Account>], test: &[u8], page: Range<usize>) -> (usize, Vec<SubDetail>) {
    let mut total = 0;
    let mut found = Vec::new();
    for account in accounts {
        account.interest.complete();
        account.interest.for_each(|subscription| {
            let matches = test.is_empty() || subject::matches(test, &subscription.subject);
            if !matches!(subscription.side, Side::Local | Side::Service | Side::Import) || !matches {
                return;
            }
            if page.contains(&total) {
                found.push((account, Arc::clone(subscription)));
            }
            total += 1;
        });
    }
    // Formatted outside the interest lock, which publishers need.
    (total, found.iter().map(|(account, subscription)| describe(account, subscription)).collect())
}

/// The shadow of a stream import shows the importer's subscription and account, under the exporter's subject.
fn describe(account: &Account, subscription: &Subscription) -> SubDetail {
    if let Sink::Import(import) = &subscription.sink
        && let Import::Shadow(shadow) = &**import
        && let Some(importer) = shadow.importer()
    {
        return SubDetail { subject: text(&subscription.subject), ..describe(&importer, &shadow.original()) };
    }
    SubDetail {
        account: account.name().to_owned(),
        account_tag: account.name_tag(),
        ..describe_subscription(subscription)
    }
}

fn total_stats(accounts: &[Arc<Account>]) -> SublistStats {
    accounts.iter().map(|account| sublist_stats(account)).fold(SublistStats::default(), |sum, stats| {
        SublistStats {
            num_subscriptions: sum.num_subscriptions.saturating_add(stats.num_subscriptions),
            num_inserts: sum.num_inserts.saturating_add(stats.num_inserts),
            num_removes: sum.num_removes.saturating_add(stats.num_removes),
            num_matches: sum.num_matches.saturating_add(stats.num_matches),
            ..sum
        }
    })
}

/// Number of subscriptions in all accounts, including those of routes and leafnodes, but not of gateways.
pub(super) fn total(reporter: &Reporter) -> u32 {
    let all = reporter.bus.accounts.everywhere();
    let of_gateways = reporter.bus.gateways.all().iter().map(|own| own.link.interest.lock().len()).sum();
    count(all.iter().map(|account| account.interest.len()).sum::<usize>().saturating_sub(of_gateways))
}

#[cfg(test)]
mod tests {
    use routing::account::Limits;

    use super::*;
    use crate::bus::{Delivery, Handler};

    #[derive(Debug)]
    struct Discard;

    impl Handler for Discard {
        fn id(&self) -> u64 {
            7
        }

        fn deliver(&self, _: &Delivery<'_>) -> bool {
            true
        }
    }

    fn account(name: &str, subjects: &[&str]) -> Arc<Account> {
        let account = Account::new(name, false, Limits::default());
        let sink = Sink::Handler(Arc::new(Discard));
        for (number, subject) in subjects.iter().enumerate() {
            let sid = number.to_string();
            let subscription = Subscription::local(sink.clone(), subject.as_bytes(), None, sid.as_bytes());
            account.interest.insert(name, &Arc::new(subscription)).unwrap();
        }
        let remote = Subscription::route(sink, b"a.remote", None);
        account.interest.insert(name, &Arc::new(remote)).unwrap();
        Arc::new(account)
    }

    #[test]
    fn a_test_subject_picks_local_subscriptions_over_all_accounts() {
        let accounts = [account("A", &["a.b", "a.*", "c"]), account("B", &["a.>"])];
        let (total, list) = list(&accounts, b"a.b", 0..10);
        assert_eq!(total, 3);
        let mut shown: Vec<_> = list.iter().map(|sub| (sub.account.as_str(), sub.subject.as_str())).collect();
        shown.sort_unstable();
        assert_eq!(shown, [("A", "a.*"), ("A", "a.b"), ("B", "a.>")]);
        assert!(list.iter().all(|sub| sub.cid == 7));
    }

    #[test]
    fn pages_follow_each_other_without_gap_or_overlap() {
        let accounts = [account("A", &["a", "b", "c"]), account("B", &["d", "e"])];
        let mut seen = Vec::new();
        for start in [0, 2, 4, 6] {
            let (total, page) = list(&accounts, b"", start..start + 2);
            assert_eq!(total, 5);
            seen.extend(page.into_iter().map(|sub| sub.subject));
        }
        seen.sort();
        assert_eq!(seen, ["a", "b", "c", "d", "e"]);
        assert_eq!(list(&accounts, b"", usize::MAX..usize::MAX).1, []);
    }
}
