//! The queue that tenants share under key rules, which lasts from one audit to the next.

use std::collections::{BTreeMap, BTreeSet};

use api::jetstream::job_requests::{Action, Page, Query};
use serde_json::json;

use super::neighbour::{POLL_INTERVAL, REPLICAS, TIME_MAX};
use super::state::Run;
use crate::history::{KeyRule, Options, Rate, Tenants};
use crate::rule::{Checked, ensure};
use crate::time::{MILLISECOND, SECOND};
use crate::workload::{QUEUE, SHARED, TENANTS, shared_consumer, some_options};

/// The rule under which a round ends. A count that is one too high would stop its key for ever.
const LAST_RULE: KeyRule = KeyRule {
    pattern: ">",
    priority: None,
    weight: None,
    running: Some(1),
    rate: Some(Rate { per_second: 20, burst: Some(2) }),
    backlog: Some(1),
};

pub(super) fn open(run: &mut Run) -> Checked {
    // An evacuation may have left too few servers, and a damaged catalogue may have brought an earlier queue back.
    if !run.evacuated.is_empty() || run.is_catalogue_damaged {
        return Ok(());
    }
    let replicas = REPLICAS.min(run.size());
    let retention = run.random.choose(["limits", "interest", "workqueue", "workqueue", "workqueue"]);
    let config = json!({
        "name": QUEUE, "subjects": [format!("{QUEUE}.>")], "num_replicas": replicas, "retention": retention,
    });
    run.ask_as_neighbour(&format!("STREAM.CREATE.{QUEUE}"), &config)?;
    let mut tenants = Tenants::default();
    (tenants.is_replicated, tenants.is_work_queue) = (replicas > 1, retention == "workqueue");
    tenants.ack_wait = run.random.choose([500, 3000, 10_000]) * MILLISECOND;
    run.clients.tenants = Some(tenants);
    let options = some_options(&mut run.random);
    configure(run, options)
}

fn configure(run: &mut Run, mut options: Options) -> Checked {
    let Some(&Tenants { ack_wait, is_work_queue, .. }) = run.clients.tenants.as_ref() else {
        return Ok(());
    };
    options.fit_to_stream(is_work_queue);
    let (path, sent_at) = (format!("CONSUMER.CREATE.{QUEUE}.{SHARED}"), run.cluster.clock().now);
    let answer = run.ask_as_neighbour(&path, shared_consumer(&options, ack_wait))?;
    ensure!(answer["error"].is_null(), Stuck, "the shared consumer's options get {answer}");
    // The repetitions of the request end.
    run.advance(SECOND)?;
    let (operation, now) = (run.clients.last_operation, run.cluster.clock().now);
    run.clients
        .tenants
        .iter_mut()
        .for_each(|own| own.updates.replace_all(operation, options.clone(), sent_at, now));
    Ok(())
}

/// Checks the list of jobs, and that every key can still publish and finish jobs. Then deletes the queue.
pub(super) fn close(run: &mut Run) -> Checked {
    if run.clients.tenants.as_ref().is_some_and(|own| !own.may_lose_data) {
        let options = Options { is_fair: true, rules: vec![LAST_RULE], ..Options::default() };
        configure(run, options)?;
        check_job_list(run)?;
        drain(run)?;
    }
    let Some(tenants) = run.clients.tenants.take() else { return Ok(()) };
    tenants.counts.into_iter().for_each(|(what, count)| *run.counts.entry(what).or_default() += count);
    run.ask_as_neighbour(&format!("STREAM.DELETE.{QUEUE}"), "").map(drop)
}

fn check_job_list(run: &mut Run) -> Checked {
    let mut counts = BTreeMap::<String, u64>::new();
    let jobs = Vec::from_iter(read_pages(run, Action::List, None)?.into_iter().flat_map(|page| page.jobs));
    jobs.iter().for_each(|job| *counts.entry(job.key.clone()).or_default() += 1);
    let listed = BTreeSet::from_iter(jobs.iter().map(|job| job.seq));
    run.clients.tenants.iter().try_for_each(|own| own.check_unfinished(&listed))?;

    let keys = read_pages(run, Action::Keys, None)?.into_iter().flat_map(|page| page.keys);
    let keys = keys.map(|own| (own.jobs.key.clone(), own.jobs.unfinished())).filter(|(_, count)| *count > 0);
    let keys = BTreeMap::from_iter(keys);
    ensure!(keys == counts, Pending, "the keys have {keys:?} jobs, and the list has {counts:?}");
    for key in TENANTS {
        let own = read_pages(run, Action::List, Some(key))?.into_iter().flat_map(|page| page.jobs);
        let own = Vec::from_iter(own.map(|job| job.seq));
        let expected = Vec::from_iter(jobs.iter().filter(|job| job.key == key).map(|job| job.seq));
        ensure!(own == expected, Pending, "the list of {key} has {own:?}, and that of all has {expected:?}");
    }
    Ok(())
}

fn read_pages(run: &mut Run, action: Action, key: Option<&'static str>) -> Checked<Vec<Page>> {
    let limit = Some(if action == Action::Keys { 2 } else { 7 });
    let (deadline, mut pages) = (run.cluster.clock().now + TIME_MAX, Vec::<Page>::new());
    while pages.last().is_none_or(|page| page.next.is_some()) {
        ensure!(
            run.cluster.clock().now < deadline,
            Stuck,
            "{action} of {key:?} ends with {:?}",
            pages.last()
        );
        let start = pages.last().and_then(|page| page.next.clone());
        let operation = run.clients.request_jobs(action, key, Query { start, limit, ..Query::default() });
        run.advance(POLL_INTERVAL)?;
        run.start_all()?;
        let page = run.clients.tenants.as_mut().and_then(|own| own.pages.remove(&operation));
        pages.extend(page.filter(|page| page.complete));
    }
    Ok(pages)
}

fn drain(run: &mut Run) -> Checked {
    let (began, path) = (run.cluster.clock().now, format!("CONSUMER.INFO.{QUEUE}.{SHARED}"));
    loop {
        let has_published = |key: &&str| run.clients.tenants.iter().all(|own| own.has_published(key, began));
        let refused = Vec::from_iter(TENANTS.into_iter().filter(|key| !has_published(key)));
        // The second publish exceeds the backlog.
        refused.iter().chain(&refused).for_each(|key| run.clients.publish_as(key));
        run.clients.answer_tenants(["+ACK"]);
        run.advance(POLL_INTERVAL)?;
        let info = run.ask_as_neighbour(&path, "")?;
        if refused.is_empty() && info["num_pending"] == 0 && info["num_ack_pending"] == 0 {
            return run.clients.tenants.iter().try_for_each(|own| own.check_unfinished(&BTreeSet::new()));
        }
        let is_in_time = run.cluster.clock().now < began + TIME_MAX;
        ensure!(is_in_time, Stuck, "the tenants {refused:?} cannot publish, or jobs are left: {info}");
    }
}
