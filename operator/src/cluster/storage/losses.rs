//! Detects that a PVC was replaced while it held the only replica of some streams. Pure.
//!
//! The status records these streams for each volume, whether or not they have a resource. The record outlives its PVC
//! until the server has reported from the new one, which may be a restored copy.

use crd::annotation::ACKNOWLEDGE_DATA_LOSS;
use crd::conditions::{self, ConditionType, Finding, Reason, Status, finding};
use crd::nats_cluster::status::{Loss, Unreplicated, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::node_loss;
use crate::cluster::observed::Observed;
use crate::live::pvc::Pvc;
use crate::live::server::Server;
use crate::restore;

/// The most streams that are named for a volume.
const NAMES_MAX: usize = 5;

/// The status of the volumes, and `DataLost` once it has been true.
#[must_use]
pub fn assess(observed: &Observed<'_>) -> (Vec<Volume>, Option<Finding>) {
    let old = observed.cluster.status.as_ref().map_or(&[][..], |status| &status.volumes);
    let (mut volumes, losses) = match observed.cluster.jetstream() {
        Some(_) => {
            volumes(old, &observed.live.claims, &observed.live.servers, observed.cluster.spec.replicas)
        }
        None => Default::default(),
    };
    for (volume, claim) in volumes.iter_mut().zip(&observed.live.claims) {
        volume.node_missing_since = node_loss::missing_since(observed, claim).map(Time);
    }
    let finding = data_lost(observed, &losses);
    if finding.as_ref().is_none_or(|it| it.status != Status::True) {
        volumes.iter_mut().for_each(|volume| volume.lost = None);
    }
    (volumes, finding)
}

/// The volumes, and a description of each new loss.
fn volumes(old: &[Volume], claims: &[Pvc], servers: &[Server], replicas: i32) -> (Vec<Volume>, Vec<String>) {
    let (mut volumes, mut losses) = (Vec::new(), Vec::new());
    for claim in claims {
        let recorded = old.iter().find(|it| it.claim == claim.name);
        let before = recorded.and_then(|it| it.unreplicated.as_ref());
        let mut lost = recorded.and_then(|it| it.lost.clone());
        let server = servers.iter().find(|server| Some(server.ordinal) == claim.ordinal());
        let (unreplicated, is_lost) =
            server.and_then(|it| compare(before, claim, it)).unwrap_or_else(|| (before.cloned(), false));
        if let Some(Unreplicated { count, streams, .. }) = before.filter(|_| is_lost) {
            lost = server.zip(claim.created).map(|(server, time)| Loss {
                server: server.name.clone(),
                count: *count,
                streams: streams.clone(),
                time: Time(time),
            });
            let more = if usize::try_from(*count) == Ok(streams.len()) {
                String::new()
            } else {
                format!(", ... ({count} in all)")
            };
            losses.push(format!(
                "PVC {} was replaced while it held the only replica of {}{more}",
                claim.name,
                streams.join(", ")
            ));
        }
        volumes.push(Volume {
            claim: claim.name.clone(),
            requested: claim.requested.clone(),
            capacity: claim.capacity.clone(),
            state: claim.state().as_str().to_owned(),
            unreplicated,
            lost,
            has_set_aside_copies: server.and_then(Server::faults).map_or_else(
                || recorded.is_some_and(|it| it.has_set_aside_copies),
                |it| !it.set_aside.is_empty(),
            ),
            node_missing_since: None,
        });
    }
    let is_awaited = |volume: &&Volume| {
        let ordinal = Pvc { name: volume.claim.clone(), ..Pvc::default() }.ordinal();
        volume.unreplicated.is_some()
            && ordinal < Some(replicas)
            && claims.iter().all(|claim| claim.name != volume.claim)
    };
    volumes.extend(
        old.iter().filter(is_awaited).map(|volume| Volume { state: "Lost".to_owned(), ..volume.clone() }),
    );
    (volumes, losses)
}

/// The new record of a volume, and whether the streams of the old one are lost; `None` if the server cannot tell yet.
fn compare(
    before: Option<&Unreplicated>,
    claim: &Pvc,
    server: &Server,
) -> Option<(Option<Unreplicated>, bool)> {
    let created = claim.created?;
    let streams = server.jetstream().filter(|it| it.health_error.is_none())?.unreplicated.as_ref()?;
    let is_restored =
        streams.values().any(|first| *first < api::Time::from_unix_nanos(created.as_nanosecond()));
    let record = (!streams.is_empty()).then(|| Unreplicated {
        count: i64::try_from(streams.len()).unwrap_or(i64::MAX),
        streams: streams.keys().take(NAMES_MAX).cloned().collect(),
        claim_created: Time(created),
    });
    Some((record, before.is_some_and(|it| it.claim_created.0 != created) && !is_restored))
}

/// The condition stays true until the annotation has the value at the end of its message.
fn data_lost(observed: &Observed<'_>, losses: &[String]) -> Option<Finding> {
    let (type_, identity) = (ConditionType::DataLost, observed.identity);
    if !losses.is_empty() {
        let effect = match observed.cluster.spec.replicas == 1 && restore::follows_newest(observed.cluster) {
            true => {
                "Messages that were not in the backup yet are lost; status.bootstrap shows the restore of the others"
            }
            false => {
                "These streams have lost their messages: stop their publishers before you restore a backup"
            }
        };
        let message = format!(
            "{}. {effect}. To clear this condition: kubectl -n {} annotate --overwrite natscluster {} {ACKNOWLEDGE_DATA_LOSS}={}",
            losses.join("; "),
            identity.namespace,
            identity.name,
            observed.now.as_second()
        );
        return Some(finding(type_, true, Reason::StreamReset, message));
    }
    let old = conditions::find(&observed.cluster.status.as_ref()?.conditions, type_)?;
    let token = old.message.rsplit('=').next();
    Some(match old.status == "True" && observed.cluster.annotation(ACKNOWLEDGE_DATA_LOSS) != token {
        true => finding(type_, true, Reason::StreamReset, &old.message),
        false => finding(type_, false, Reason::Acknowledged, "the last loss was acknowledged"),
    })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;
    use crate::nats::system::{JetStreamReport, Report};

    fn claim(created: i64) -> [Pvc; 1] {
        [Pvc {
            name: "js-demo-0".to_owned(),
            created: Timestamp::from_second(created).ok(),
            ..Pvc::default()
        }]
    }

    /// A server whose unreplicated streams have their first messages at these seconds.
    fn server(firsts: &[i128]) -> [Server; 1] {
        let stream =
            |second: &i128| (format!("APP/s{second}"), api::Time::from_unix_nanos(second * 1_000_000_000));
        let jetstream =
            JetStreamReport { unreplicated: Some(firsts.iter().map(stream).collect()), ..Default::default() };
        [Server {
            report: Some(Report { jetstream: Some(jetstream), ..Report::default() }),
            ..Server::default()
        }]
    }

    #[test]
    fn only_a_new_pvc_without_the_old_messages_is_a_loss() {
        let (full, _) = volumes(&[], &claim(10), &server(&[11, 12, 13, 14, 15, 16]), 1);
        let (deleted, _) = volumes(&full, &[], &[], 1);
        let (starting, losses) = volumes(&deleted, &claim(20), &[], 1);
        assert!(losses.is_empty() && starting[0].unreplicated == full[0].unreplicated);

        let losses = |old, created, firsts: &[i128]| volumes(old, &claim(created), &server(firsts), 1).1;
        assert!(losses(&starting, 20, &[])[0].ends_with("APP/s15, ... (6 in all)"));
        assert_eq!(losses(&starting, 20, &[21]).len(), 1, "publishers have refilled a stream");
        assert!(losses(&starting, 20, &[11, 21]).is_empty(), "the PVC was restored from a snapshot");
        assert!(losses(&full, 10, &[]).is_empty(), "the streams were purged, moved or deleted");
        let (reported, _) = volumes(&starting, &claim(20), &server(&[21]), 1);
        assert!(losses(&reported, 20, &[21]).is_empty());
        assert!(volumes(&full, &[], &[], 0).0.is_empty(), "the server was scaled away");
    }
}
