//! Chooses the next pod to replace. Pure.

use crd::nats_cluster::pod::UpdateStrategy;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::gate;
use crate::cluster::observed::health::Health;
use crate::live::server::Server;

/// The input of [`next`].
#[derive(Clone, Debug)]
pub struct Rollout<'a> {
    /// Revision of the template that every pod should be made from.
    pub revision: &'a str,
    /// Names of the pods that should exist.
    pub expected: &'a [String],
    /// The pods that exist.
    pub servers: &'a [Server],
    /// Whether a restarted server must recover its streams before it counts as healthy.
    pub jetstream: bool,
    /// Raft health of a replicated JetStream cluster.
    pub raft: Option<&'a Health>,
    /// Whether a server's store is lost with its pod.
    pub ephemeral: bool,
    /// The update strategy of the spec.
    pub strategy: UpdateStrategy,
    /// The pod that the `force-rollout` annotation names.
    pub forced: Option<&'a str>,
    /// How long a new pod must have been ready.
    pub settle: SignedDuration,
    /// How long a new pod may take to become ready.
    pub ready_timeout: SignedDuration,
    /// The current time.
    pub now: Timestamp,
}

/// The next step of a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Every pod is on the revision and ready.
    Done,
    /// Replace this pod.
    Restart {
        /// Name of the pod.
        pod: String,
        /// Its uid.
        uid: String,
        /// Whether the annotation requested it, bypassing the gate.
        forced: bool,
    },
    /// Nothing to do but wait.
    Wait {
        /// The text that completes "waiting for ...".
        waiting_for: String,
    },
    /// The user has to approve the next pod.
    Approve {
        /// Which pod it would be.
        pod: String,
    },
    /// Waiting does not help.
    Stalled {
        /// The pod that fails.
        pod: String,
        /// Its failure.
        problem: String,
    },
}

/// Decides the next step of a rollout.
#[must_use]
pub fn next(rollout: &Rollout<'_>) -> Step {
    let expected: Vec<&Server> = rollout
        .expected
        .iter()
        .filter_map(|name| rollout.servers.iter().find(|server| server.pod == *name))
        .collect();
    let (stale, fresh): (Vec<&Server>, Vec<&Server>) =
        expected.iter().partition(|server| server.revision != rollout.revision);
    // Only an outdated pod is forced, so a leftover annotation does not restart it again.
    if let Some(server) =
        stale.iter().find(|server| Some(server.pod.as_str()) == rollout.forced && !server.stopping)
    {
        return restart(server, true);
    }
    // If an updated pod fails, the next one would fail too.
    if let Some(stalled) = fresh.iter().find_map(|server| stalled(server, rollout)) {
        return stalled;
    }
    if let Some(waiting_for) = absent(rollout) {
        return Step::Wait { waiting_for };
    }
    if rollout.strategy != UpdateStrategy::Immediate
        && let Some(server) = fresh.iter().find(|server| !server.is_ready())
    {
        return Step::Wait { waiting_for: format!("{} to become ready", server.pod_and_node()) };
    }
    if rollout.jetstream
        && let Some(waiting_for) =
            fresh.iter().find_map(|server| unrecovered(server, rollout, !stale.is_empty()))
    {
        return Step::Wait { waiting_for };
    }
    let Some(candidate) = candidate(&stale, rollout.raft) else {
        let obstacle = rollout.raft.and_then(|health| health.obstacle(None));
        return obstacle.map_or(Step::Done, |waiting_for| Step::Wait { waiting_for });
    };
    if rollout.strategy == UpdateStrategy::Manual {
        return Step::Approve { pod: candidate.pod.clone() };
    }
    if candidate.volume_deleted {
        let waiting_for = format!("the deleted PVC of {} to be replaced", candidate.pod);
        return Step::Wait { waiting_for };
    }
    if rollout.strategy == UpdateStrategy::Immediate {
        return restart(candidate, false);
    }
    if !candidate.is_ready() {
        // A server that only missed its probes still votes and holds replicas.
        if candidate.cluster_id().is_some()
            && let Some(waiting_for) = raft_obstacle(candidate, rollout)
        {
            return Step::Wait { waiting_for };
        }
        // Other unready pods serve no clients and skip the gate: this is how a broken image is replaced.
        return restart(candidate, false);
    }
    match gate::check(&candidate.pod, rollout.expected, rollout.servers, rollout.settle, rollout.now) {
        Ok(()) => raft_obstacle(candidate, rollout)
            .map_or_else(|| restart(candidate, false), |waiting_for| Step::Wait { waiting_for }),
        Err(closed) => Step::Wait { waiting_for: closed.waiting_for },
    }
}

fn restart(server: &Server, forced: bool) -> Step {
    Step::Restart { pod: server.pod.clone(), uid: server.uid.clone(), forced }
}

/// Why an updated server has not recovered its streams. A lasting fault counts only while other pods wait for their
/// restart. In a replicated cluster, Raft health covers the health checks.
fn unrecovered(server: &Server, rollout: &Rollout<'_>, others_wait: bool) -> Option<String> {
    if server.report.is_none() {
        return Some(format!("{} to answer", server.pod_and_node()));
    }
    let Some(jetstream) = server.report.as_ref().and_then(|report| report.jetstream.as_ref()) else {
        return Some(format!("{} to recover its streams", server.pod));
    };
    let must_wait = rollout.raft.is_none() && (others_wait || server.is_jetstream_starting(rollout.now));
    let health_error = jetstream.health_error.as_ref().filter(|_| must_wait)?;
    Some(format!("the streams of {}: {health_error}", server.pod))
}

/// The first pod that is missing or terminating, as the text that completes "waiting for ...".
fn absent(rollout: &Rollout<'_>) -> Option<String> {
    rollout.expected.iter().find_map(|name| match rollout.servers.iter().find(|server| server.pod == *name) {
        None => Some(format!("{name} to be created")),
        Some(server) if server.stopping => Some(format!("{name} to stop")),
        Some(_) => None,
    })
}

/// The next pod to restart: unready and unhealthy pods first, the meta leader last, otherwise the highest ordinal.
/// Pods whose restart would destroy a volume come after all others.
fn candidate<'a>(stale: &[&'a Server], raft: Option<&Health>) -> Option<&'a Server> {
    stale.iter().copied().max_by_key(|server| {
        let faulty = server.report.is_none() || raft.is_some_and(|health| health.is_faulty(&server.name));
        let leads = raft.is_some_and(|health| health.meta.leader.as_ref() == Some(&server.name));
        // When JetStream is being enabled, pod 0 may have a retained volume whose cluster the others must join.
        let founder = raft.is_some_and(|health| health.meta.cluster_id.is_none()) && server.ordinal == 0;
        (!server.volume_deleted, !server.is_ready(), founder, faulty, !leads, server.ordinal)
    })
}

/// Why the Raft groups cannot do without `candidate` yet.
fn raft_obstacle(candidate: &Server, rollout: &Rollout<'_>) -> Option<String> {
    let health = rollout.raft?;
    // A server that has not joined holds no replicas.
    let wipes_a_member = rollout.ephemeral && health.is_shared;
    if (rollout.expected.len() == 1 && !wipes_a_member)
        || (candidate.report.is_some() && candidate.cluster_id().is_none())
    {
        return None;
    }
    if rollout.ephemeral && health.meta.size == 2 {
        let why = "with ephemeral storage, restarting one of two servers loses the meta group's quorum";
        return Some(format!("spec.replicas to be 1 or at least 3 ({why})"));
    }
    let wipe = health.wipe_obstacle().filter(|_| rollout.ephemeral);
    wipe.or_else(|| health.restart_obstacle(&candidate.name))
}

fn stalled(server: &Server, rollout: &Rollout<'_>) -> Option<Step> {
    if server.is_ready() || server.stopping {
        return None;
    }
    let late = server.created.is_some_and(|created| created + rollout.ready_timeout < rollout.now);
    let problem = match &server.failure {
        Some(failure) => failure.clone(),
        None if late => "not ready within update.readyTimeout".to_owned(),
        None => return None,
    };
    Some(Step::Stalled { pod: server.pod.clone(), problem })
}

#[cfg(test)]
mod tests {
    use api::monitor::JetStreamFault;

    use super::*;
    use crate::nats::system::{JetStreamReport, Report};

    const NOW: i64 = 10_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn server(ordinal: i32, revision: &str) -> Server {
        Server {
            pod: format!("c-{ordinal}"),
            uid: format!("u-{ordinal}"),
            ordinal,
            revision: revision.to_owned(),
            created: Some(at(NOW - 100)),
            ready_since: Some(at(NOW - 90)),
            report: Some(Report::default()),
            ..Server::default()
        }
    }

    fn decide(servers: &[Server], change: impl FnOnce(&mut Rollout<'_>)) -> Step {
        let expected: Vec<String> = (0..3).map(|n| format!("c-{n}")).collect();
        let mut rollout = Rollout {
            revision: "new",
            expected: &expected,
            servers,
            jetstream: false,
            raft: None,
            ephemeral: false,
            strategy: UpdateStrategy::Gated,
            forced: None,
            settle: SignedDuration::from_secs(10),
            ready_timeout: SignedDuration::from_secs(900),
            now: at(NOW),
        };
        change(&mut rollout);
        next(&rollout)
    }

    fn restart_of(step: &Step) -> Option<&str> {
        match step {
            Step::Restart { pod, .. } => Some(pod),
            _ => None,
        }
    }

    #[test]
    fn goes_from_the_highest_number_down_one_at_a_time() {
        let (old, new) = ("old", "new");
        let all_old = [server(0, old), server(1, old), server(2, old)];
        assert_eq!(restart_of(&decide(&all_old, |_| ())), Some("c-2"));
        let starting = Server { ready_since: None, ..server(2, new) };
        assert!(matches!(decide(&[server(0, old), server(1, old), starting], |_| ()), Step::Wait { .. }));
        assert_eq!(
            restart_of(&decide(&[server(0, old), server(1, old), server(2, new)], |_| ())),
            Some("c-1")
        );
        assert_eq!(decide(&[server(0, new), server(1, new), server(2, new)], |_| ()), Step::Done);
    }

    #[test]
    fn a_new_pod_must_settle_first() {
        let fresh = Server { ready_since: Some(at(NOW - 5)), ..server(2, "new") };
        let step = decide(&[server(0, "old"), server(1, "old"), fresh], |_| ());
        assert_eq!(step, Step::Wait { waiting_for: "c-2 to settle".to_owned() });
    }

    #[test]
    fn a_broken_image_stops_the_rollout_at_once_and_a_slow_start_after_the_timeout() {
        let broken =
            Server { ready_since: None, failure: Some("ErrImagePull".to_owned()), ..server(2, "new") };
        let servers = [server(0, "old"), server(1, "old"), broken];
        let expected = Step::Stalled { pod: "c-2".to_owned(), problem: "ErrImagePull".to_owned() };
        assert_eq!(decide(&servers, |_| ()), expected);

        let slow = Server { ready_since: None, created: Some(at(NOW - 901)), ..server(2, "new") };
        assert!(matches!(decide(&[server(0, "old"), server(1, "old"), slow], |_| ()), Step::Stalled { .. }));
    }

    #[test]
    fn a_corrected_spec_replaces_the_broken_pod_first() {
        let broken =
            Server { ready_since: None, failure: Some("ErrImagePull".to_owned()), ..server(1, "older") };
        let step = decide(&[server(0, "old"), broken, server(2, "old")], |_| ());
        assert_eq!(restart_of(&step), Some("c-1"));
    }

    #[test]
    fn an_outdated_pod_that_does_not_answer_is_replaced_first() {
        let silent = Server { report: None, ..server(0, "old") };
        assert_eq!(restart_of(&decide(&[silent, server(1, "old"), server(2, "old")], |_| ())), Some("c-0"));
    }

    #[test]
    fn only_the_annotation_restarts_a_pod_whose_pvc_is_terminating() {
        let doomed = || Server { volume_deleted: true, ..server(2, "old") };
        assert_eq!(restart_of(&decide(&[server(0, "old"), server(1, "old"), doomed()], |_| ())), Some("c-1"));
        let waiting = Step::Wait { waiting_for: "the deleted PVC of c-2 to be replaced".to_owned() };
        for last in [doomed(), Server { ready_since: None, ..doomed() }] {
            let servers = [server(0, "new"), server(1, "new"), last];
            assert_eq!(decide(&servers, |_| ()), waiting);
            assert_eq!(decide(&servers, |r| r.strategy = UpdateStrategy::Immediate), waiting);
            assert_eq!(restart_of(&decide(&servers, |r| r.forced = Some("c-2"))), Some("c-2"));
        }
    }

    #[test]
    fn waits_for_pods_that_are_missing_or_stopping() {
        assert!(matches!(decide(&[server(0, "old"), server(1, "old")], |_| ()), Step::Wait { .. }));
        let stopping = Server { stopping: true, ..server(2, "old") };
        assert!(matches!(decide(&[server(0, "old"), server(1, "old"), stopping], |_| ()), Step::Wait { .. }));
    }

    #[test]
    fn manual_waits_for_a_name_and_a_name_skips_the_gate() {
        let silent = Server { report: None, ..server(0, "old") };
        let servers = [silent, server(1, "old"), server(2, "old")];
        let manual = decide(&servers, |r| r.strategy = UpdateStrategy::Manual);
        assert_eq!(manual, Step::Approve { pod: "c-0".to_owned() });
        let forced = decide(&servers, |r| {
            r.strategy = UpdateStrategy::Manual;
            r.forced = Some("c-1");
        });
        assert_eq!(forced, Step::Restart { pod: "c-1".to_owned(), uid: "u-1".to_owned(), forced: true });
    }

    #[test]
    fn streams_must_be_there_again_before_the_next_server_goes() {
        let with = |jetstream: Option<JetStreamReport>| Server {
            report: Some(Report { jetstream, ..Report::default() }),
            ..server(2, "new")
        };
        let well = || Some(JetStreamReport::default());
        let ill = || {
            Some(JetStreamReport {
                health_error: Some("a stream is ill".to_owned()),
                ..JetStreamReport::default()
            })
        };
        let step = |fresh: Server| {
            decide(&[server(0, "old"), server(1, "old"), fresh], |rollout| rollout.jetstream = true)
        };
        assert_eq!(restart_of(&step(with(well()))), Some("c-1"));
        assert_eq!(step(with(None)), Step::Wait { waiting_for: "c-2 to recover its streams".to_owned() });
        let waiting_for = "the streams of c-2: a stream is ill".to_owned();
        assert_eq!(step(with(ill())), Step::Wait { waiting_for });
        // A single server holds up no other, and waiting would not repair it.
        let alone = |jetstream| {
            let servers = [with(jetstream)];
            decide(&servers, |rollout| {
                rollout.jetstream = true;
                rollout.expected = &rollout.expected[2..];
            })
        };
        assert_eq!(alone(ill()), Step::Done);
        assert!(matches!(alone(None), Step::Wait { .. }));
    }

    #[test]
    fn the_start_of_a_single_server_includes_its_first_election() {
        let step = |ready_seconds: i64| {
            let health_error = Some(JetStreamFault::MetaLeaderless.to_string());
            let jetstream = Some(JetStreamReport { health_error, ..JetStreamReport::default() });
            let report = Some(Report { jetstream, ..Report::default() });
            decide(
                &[Server { report, ready_since: Some(at(NOW - ready_seconds)), ..server(0, "new") }],
                |rollout| {
                    rollout.jetstream = true;
                    rollout.expected = &rollout.expected[..1];
                },
            )
        };
        assert!(matches!(step(29), Step::Wait { .. }));
        assert_eq!(step(30), Step::Done);
    }

    #[test]
    fn immediate_asks_nobody_but_still_takes_one_at_a_time() {
        let silent = Server { report: None, ready_since: None, ..server(0, "old") };
        let servers = [silent, server(1, "old"), server(2, "old")];
        assert_eq!(restart_of(&decide(&servers, |r| r.strategy = UpdateStrategy::Immediate)), Some("c-0"));
    }
}
