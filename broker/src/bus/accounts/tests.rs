//! Tests of the account registry.

use config::options::DEFAULT_SYSTEM_ACCOUNT;

use super::*;

fn options(accounts: &[(&str, Option<u32>)]) -> Options {
    let account = |(name, max_connections): &(&str, Option<u32>)| config::options::Account {
        name: (*name).to_owned(),
        limits: config::options::AccountLimits { max_connections: *max_connections, ..Default::default() },
        ..Default::default()
    };
    Options { accounts: accounts.iter().map(account).collect(), ..Options::default() }
}

#[test]
fn an_account_that_stays_is_the_same_account_with_new_limits() {
    let registry = Registry::new(&options(&[("A", None), ("B", None)]));
    let before = registry.get("A").unwrap();
    let gone = registry.update(&options(&[("A", Some(3)), ("C", None)]));
    assert!(Arc::ptr_eq(&before, &registry.get("A").unwrap()));
    assert_eq!(before.limits().connections_max, Some(3));
    assert_eq!(gone.iter().map(|account| account.name()).collect::<Vec<_>>(), ["B"]);
    assert!(
        !registry.all().iter().any(|account| Arc::ptr_eq(account, &gone[0])) && registry.get("B").is_none()
    );
    let names: Vec<_> = registry.all().iter().map(|account| account.name().to_owned()).collect();
    assert_eq!(names, ["$G", DEFAULT_SYSTEM_ACCOUNT, "A", "C"]);
}

#[test]
fn a_removed_account_is_freed_unless_it_is_in_use() {
    let (registry, mut cache) = (Registry::new(&options(&[("used", None)])), AccountCache::default());
    let used = registry.get("used").unwrap();
    for name in (0..100).map(|number| number.to_string()) {
        registry.update(&options(&[(&name, None)]));
        cache.get(&registry, name.as_bytes()).unwrap();
    }
    assert_eq!(registry.everywhere().len(), ["$G", "$SYS", "used", "98", "99"].len());
    registry.update(&options(&[("used", None)]));
    assert!(Arc::ptr_eq(&used, &registry.get("used").unwrap()));
}
