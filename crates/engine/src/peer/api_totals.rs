//! The API counters of an account on all servers. Each server reports its own to the meta leader, which answers
//! `$JS.API.INFO`.
//!
//! Reports carry whole counts, so the next one makes up for one that was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use multiraft::NodeId;
use parking_lot::Mutex;

use crate::directory::Directory;
use crate::peer::cluster::ClusterView;
use crate::peer::frame::ApiCounts;

/// Accounts in one report. The others follow with the next tick.
const REPORT_ACCOUNTS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ApiTotals {
    unreported: Mutex<Unreported>,
    /// The other servers' reports, by account.
    remote: Mutex<BTreeMap<Arc<str>, BTreeMap<NodeId, ApiCounts>>>,
}

#[derive(Debug, Default)]
struct Unreported {
    accounts: BTreeSet<Arc<str>>,
    /// The meta leader that has the counts of all other accounts, and its term.
    receiver: Option<(NodeId, u64)>,
}

impl ApiTotals {
    pub(crate) fn mark_changed(&self, account: &Arc<str>) {
        self.unreported.lock().accounts.insert(Arc::clone(account));
    }

    /// The meta leader and the counts that it lacks, if there are any.
    pub(crate) fn take_report(
        &self,
        view: &ClusterView,
        directory: &Directory,
    ) -> Option<(NodeId, Vec<ApiCounts>)> {
        let is_able = |node: &NodeId| *node != view.node && view.is_online(*node);
        let (leader, term) = view.meta_leader.filter(is_able).zip(view.meta.raft.map(|raft| raft.term))?;
        let mut unreported = self.unreported.lock();
        if unreported.receiver.replace((leader, term)) != Some((leader, term)) {
            let used = directory.entries().into_iter().filter(|entry| entry.api.total.load(Relaxed) > 0);
            unreported.accounts.extend(used.map(|entry| Arc::clone(&entry.name)));
        }
        let accounts = std::iter::from_fn(|| unreported.accounts.pop_first()).take(REPORT_ACCOUNTS_MAX);
        let counts = accounts.filter_map(|account| {
            let api = &directory.entry(&account)?.api;
            let total = api.total.load(Relaxed).saturating_sub(api.inflight.load(Relaxed));
            Some(ApiCounts { account, total, errors: api.errors.load(Relaxed) })
        });
        Some((leader, Vec::from_iter(counts))).filter(|(_, counts)| !counts.is_empty())
    }

    pub(crate) fn receive(
        &self,
        view: &ClusterView,
        directory: &Directory,
        from: NodeId,
        report: Vec<ApiCounts>,
    ) {
        let mut remote = self.remote.lock();
        for counts in report.into_iter().filter(|counts| directory.entry(&counts.account).is_some()) {
            let servers = remote.entry(Arc::clone(&counts.account)).or_default();
            servers.retain(|node, _| view.servers.contains_key(node));
            servers.insert(from, counts);
        }
    }

    /// The requests and errors of an account on the other servers.
    pub(crate) fn remote(&self, account: &str) -> (u64, u64) {
        let remote = self.remote.lock();
        let reports = remote.get(account).into_iter().flat_map(BTreeMap::values);
        reports.fold((0, 0), |(total, errors), own| (total + own.total, errors + own.errors))
    }
}
