//! Enumerates the states, events and facts of a recovery, and the inputs of a verdict.

use bytes::Bytes;
use multiraft::{Entry, Position};

use super::machine::{Action, AfterSave, Event, Facts, Recovery, Remains, Save};
use crate::catalogue::ReplicaId;
use crate::storage::evidence::{Cause, Contents, Doubt, Epoch, Verdict, judge};
use crate::storage::raft_log::AfterHole;

const EPOCHS: [Epoch; 3] = [Epoch::Current, Epoch::Contained, Epoch::Other];

/// All combinations of `N` flags.
fn flags<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1 << N).map(|bits: u32| std::array::from_fn(|at| bits >> at & 1 == 1))
}

fn entries() -> Vec<Entry> {
    vec![Entry { index: 1, term: 1, is_membership: false, payload: Bytes::new() }]
}

fn hole(entries: usize) -> Box<AfterHole> {
    Box::new(AfterHole { entries: vec![Bytes::new(); entries], end: Position::default() })
}

fn save(next: AfterSave) -> Box<Save> {
    Box::new(Save { end: Position::default(), next })
}

fn states() -> impl Iterator<Item = Recovery> {
    [None, Some(0), Some(1)].into_iter().flat_map(|behind| {
        let remains = || Remains { after_hole: behind.map(hole), report: None };
        [
            Recovery::Idle,
            Recovery::Unapplied(Vec::new(), remains()),
            Recovery::Unapplied(entries(), remains()),
            Recovery::Saving(save(AfterSave::Wait), remains()),
            Recovery::Saving(save(AfterSave::Found { id: ReplicaId::STANDALONE, epoch: 1 }), remains()),
            Recovery::Saved(remains()),
            Recovery::Replacing("old".into(), remains()),
        ]
    })
}

fn events() -> [Event; 16] {
    [
        Event::Compare,
        Event::Depart,
        Event::Empty(judge(Cause::Move, Epoch::Current, Contents::default())),
        Event::Empty(Err(Doubt::Diverged)),
        Event::Found { id: ReplicaId::STANDALONE, epoch: 1 },
        Event::HoleFound(hole(1)),
        Event::Left(entries()),
        Event::IdLost(Box::default()),
        Event::ReportOutdated,
        Event::SaveBegan(save(AfterSave::Wait)),
        Event::CheckpointDone,
        Event::Failed,
        Event::SetAside("new".into()),
        Event::InstallBegan,
        Event::ChunkInstalled,
        Event::InstallDone,
    ]
}

fn facts() -> impl Iterator<Item = Facts> {
    flags().flat_map(|[has_job, has_files, can_save, is_sound]| {
        EPOCHS.map(|epoch| Facts { has_job, has_files, can_save, is_sound, epoch })
    })
}

fn check_step(state: Recovery, event: Event, facts: Facts) {
    let case = format!("{state:?}, {event:?}, {facts:?}");
    let is_all_saved =
        matches!(&state, Recovery::Saved(own) if own.after_hole.iter().all(|rest| rest.entries.is_empty()));
    let may_set_aside = !facts.has_job && !state.is_saving() && (is_all_saved || !facts.can_save);
    let is_replaced =
        matches!((&state, &event), (Recovery::Replacing(..), Event::InstallDone | Event::CheckpointDone))
            && facts.is_sound
            && facts.epoch == Epoch::Current;
    let departs = matches!(event, Event::Depart);
    let verdict = if let Event::Empty(verdict) = event { Some(verdict) } else { None };

    let (_, action) = state.step(event, facts);
    assert_eq!(matches!(action, Action::DeleteSetAside(..)), is_replaced, "{case}");
    match action {
        Action::Empty(None) => assert!(verdict.is_some() && !facts.has_files, "{case}"),
        Action::Empty(Some(Ok(proof))) => assert!(verdict == Some(Ok(proof)) && !facts.has_job, "{case}"),
        Action::Empty(Some(Err(_))) => assert!(may_set_aside, "{case}"),
        Action::None if departs => assert!(may_set_aside, "{case}"),
        _ => {}
    }
}

#[test]
fn no_step_deletes_without_evidence_or_sets_files_aside_before_their_log() {
    for facts in facts() {
        for number in 0..states().count() {
            events().into_iter().for_each(|event| check_step(states().nth(number).unwrap(), event, facts));
        }
    }
}

#[test]
fn a_copy_is_set_aside_after_at_most_two_checkpoints() {
    for facts in facts().filter(|facts| !facts.has_job) {
        for mut state in states().filter(|state| !state.is_saving()) {
            let is_emptied = (0..3).any(|_| {
                let (next, action) =
                    std::mem::take(&mut state).step(Event::Empty(Err(Doubt::Diverged)), facts);
                let saving = next.step(Event::SaveBegan(save(AfterSave::Wait)), facts).0;
                state = saving.step(Event::CheckpointDone, facts).0;
                matches!(action, Action::Empty(_))
            });
            assert!(is_emptied, "{state:?}, {facts:?}");
        }
    }
}

#[test]
fn a_damaged_replacement_keeps_the_old_copy_until_its_repair() {
    let sound =
        Facts { has_job: false, has_files: true, can_save: true, is_sound: true, epoch: Epoch::Current };
    let installed = |epoch| {
        let events =
            [Event::SetAside("old".into()), Event::InstallBegan, Event::ChunkInstalled, Event::InstallDone];
        let damaged = Facts { is_sound: false, epoch, ..sound };
        events.into_iter().fold(Recovery::Idle, |state, event| state.step(event, damaged).0)
    };
    assert!(matches!(
        installed(Epoch::Current).step(Event::CheckpointDone, sound).1,
        Action::DeleteSetAside(..)
    ));
    assert!(matches!(installed(Epoch::Other).step(Event::CheckpointDone, sound).1, Action::None));
}

fn check_verdict(cause: Cause, epoch: Epoch, contents: Contents, verdict: Verdict) {
    let is_empty = contents.is_empty && !contents.has_hole;
    let is_in_history =
        !contents.is_diverged && (epoch == Epoch::Current || epoch == Epoch::Contained && !contents.has_hole);
    let is_spare = match cause {
        Cause::Move => true,
        Cause::Snapshot { was_complete, has_room_for_two, has_other_majority } => {
            !was_complete || epoch != Epoch::Current || !has_room_for_two && has_other_majority
        }
        Cause::EmptyRestart => false,
    };
    let may_delete = !contents.has_returned_block && (is_empty || is_in_history && is_spare);
    assert_eq!(verdict.is_ok(), may_delete, "{cause:?}, {epoch:?}, {contents:?}");
    // This copy is deleted later, so it must have nothing of its own either.
    assert!(verdict != Err(Doubt::Unreplaced) || is_in_history && !contents.has_returned_block);
}

#[test]
fn a_copy_is_deleted_only_if_it_is_empty_or_the_stream_has_its_history() {
    let snapshots = flags().map(|[was_complete, has_room_for_two, has_other_majority]| Cause::Snapshot {
        was_complete,
        has_room_for_two,
        has_other_majority,
    });
    for cause in snapshots.chain([Cause::Move, Cause::EmptyRestart]) {
        for [is_empty, is_diverged, has_hole, has_returned_block] in flags() {
            let contents = Contents { is_empty, is_diverged, has_hole, has_returned_block };
            for epoch in EPOCHS {
                check_verdict(cause, epoch, contents, judge(cause, epoch, contents));
            }
        }
    }
}
