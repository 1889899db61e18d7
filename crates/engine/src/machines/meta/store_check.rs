//! The check of a server's store against what a peer has seen. No other frames pass until both sides have made it.
//!
//! A store that lacks writes which the peer saw gives up its replica ids. If it has already committed a second
//! history with other servers, that history has the running majority. The server that saw the lost writes then gives
//! up its ids instead, takes the majority's catalogue, and each of its streams continues from the longer history.

use super::context::Context;
use super::member::Member;
use super::peers::Peer;
use super::witnesses::WitnessFile;
use crate::catalogue::{Amnesia, Fork, Sighting};
use crate::peer::frame::Hello;

/// Ticks for which the server that caused a fork waits for the peer to give way.
const GIVE_WAY_TICKS: u64 = 50;

/// What this server knows about the stores of the others.
pub(super) fn sightings(member: &Member, witnesses: &WitnessFile) -> Vec<Sighting> {
    let others = member.group.catalogue.servers.active().filter(|server| server.node != member.identity.node);
    others.map(|server| server.sighting(witnesses.get(server.profile.store))).collect()
}

/// A run that the sender of the heartbeat has seen, and that this catalogue contradicts.
pub(super) fn find_fork(member: &Member, hello: &Hello) -> Option<Fork> {
    let mut sightings = hello.sightings.iter().filter(|_| hello.cluster == member.identity.cluster);
    sightings.find_map(|seen| member.group.catalogue.servers.active().find_map(|own| own.find_fork(seen)))
}

/// Checks this store against a peer's heartbeat. Returns false if the check has to be repeated.
pub(super) fn verify_store(
    cx: &mut Context,
    member: &mut Member,
    witnesses: &mut WitnessFile,
    peer: &Peer,
    hello: &Hello,
) -> bool {
    let Some(echo) = &hello.echo else { return false };
    let has_caused_fork = find_fork(member, hello).is_some_and(|fork| fork.store == member.identity.store)
        && !member.has_pending_amnesia();
    if has_caused_fork && cx.ticks < peer.first_tick + GIVE_WAY_TICKS {
        return false;
    }
    if let Some(fork) = echo.fork {
        give_way(cx, member, witnesses, fork);
    }
    if let Some(witness) = echo.witness.filter(|witness| !member.identity.accounts_for(*witness)) {
        tracing::error!(
            "JetStream store has lost data that server {:?} saw it sync: it is truncated or an old copy. \
                 Its replicas rejoin their groups as new members",
            hello.profile.name
        );
        member.give_up_ids(cx, Amnesia::ALL, Some(witness));
    }
    member.identity.is_recorded() || !member.identity.is_meta_retired || member.identity.save(&cx.shared)
}

/// Leaves the history that contains the run, unless this server already follows a meta leader.
fn give_way(cx: &mut Context, member: &mut Member, witnesses: &mut WitnessFile, fork: Fork) {
    if member.group.is_current() {
        return;
    }
    let Some(cause) = member.group.catalogue.servers.iter().find(|own| own.profile.store == fork.store)
    else {
        return;
    };
    witnesses.remove(fork.store);
    if member.identity.amnesia.is_forked && member.has_pending_amnesia() {
        return;
    }
    tracing::error!(
        "JetStream: server {:?} was set back to an old copy of its store, and the cluster's history has forked. \
             Each stream on this server keeps the longer of its two histories, and changes to the catalogue that \
             only this server knows are dropped",
        cause.profile.name
    );
    // If the run was never registered, only streams have forked, and the meta group may need this vote.
    let amnesia = if cause.has_run(fork.boot) {
        Amnesia::ALL
    } else {
        Amnesia {
            groups: member.group.catalogue.all().map(|asset| asset.group).collect(),
            ..Amnesia::default()
        }
    };
    member.give_up_ids(cx, Amnesia { is_forked: true, ..amnesia }, None);
}
