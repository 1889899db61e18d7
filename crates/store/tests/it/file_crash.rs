//! Power loss during any disk change: the store recovers its last checkpoint, or the one in progress.

#![allow(clippy::unwrap_used, reason = "helpers of tests")]

use crate::file_common::{
    Content, FORMS, Form, Random, Saved, change, check_counters, checkpoint, content, open, open_confirmed,
    open_replayed,
};
use bytes::Bytes;
use store::disk::fault::{EIO, Effect, FaultDisk, Loss, Operation, Rule};
use store::stream::{Error, FileStore, StreamStore};

/// Checkpoints before the interrupted one.
const QUIET_ROUNDS: u64 = 5;
/// Rounds with the crash in one of them.
const ROUNDS: u64 = 2;

/// A store with its expected states.
struct Run {
    disk: FaultDisk,
    form: Form,
    store: FileStore,
    random: Random,
    /// The state at the last finished checkpoint.
    finished: Saved,
    /// The state at a checkpoint that has begun, and may or may not be durable.
    begun: Option<Saved>,
}

impl Run {
    fn new(seed: u64, form: Form) -> Self {
        let disk = FaultDisk::new(seed);
        let (store, recovered) = open(&disk, form).unwrap();
        assert_eq!((recovered.applied, recovered.damage.len()), (0, 0));
        let finished = Saved { applied: 0, items: recovered.items, content: content(&store) };
        Self { disk, form, store, random: Random(seed), finished, begun: None }
    }

    /// Makes random changes and takes a checkpoint.
    fn round(&mut self) -> Result<(), Error> {
        change(&mut self.store, &mut self.random, 60)?;
        let applied = self.finished.applied + 1;
        let mut items = self.finished.items.clone();
        let (name, value) = (format!("item {}", applied % 4), Bytes::from(vec![applied as u8; 700]));
        let change_of = if applied.is_multiple_of(5) { None } else { Some(value) };
        match &change_of {
            Some(value) => items.insert(name.as_str().into(), value.clone()),
            None => items.remove(&*name),
        };
        self.begun = Some(Saved { applied, items, content: content(&self.store) });
        let job = self.store.begin_checkpoint(applied, vec![(name.into(), change_of)])?;
        // The store changes while the job runs. The checkpoint must not include these changes.
        change(&mut self.store, &mut self.random, 5)?;
        self.store.finish_checkpoint(job())?;
        self.finished = self.begun.take().unwrap();
        Ok(())
    }

    fn check(&self, disk: &FaultDisk, what: &str) {
        let (mut store, recovered) = open(disk, self.form).unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(recovered.damage, [], "{what}");
        let expected = match &self.begun {
            Some(begun) if begun.applied == recovered.applied => begun,
            _ => &self.finished,
        };
        assert_eq!(recovered.applied, expected.applied, "{what}");
        assert_eq!(recovered.items, expected.items, "{what}");
        let found: Content = content(&store);
        assert_eq!(found, expected.content, "{what}");
        check_counters(&store);
        assert_eq!(store.take_damage(), [], "{what}");
        // The recovered store still works.
        change(&mut store, &mut Random(1), 40).unwrap();
        checkpoint(&mut store, expected.applied + 1).unwrap();
        let after = content(&store);
        drop(store);
        let (store, recovered) = open(disk, self.form).unwrap();
        assert_eq!((recovered.damage, content(&store)), (vec![], after), "{what}");
    }
}

#[test]
fn a_crash_at_any_change_recovers_a_checkpoint() {
    for (form, seed) in FORMS.into_iter().flat_map(|form| (0..2).map(move |seed| (form, seed))) {
        let mut n = 1;
        loop {
            let mut run = Run::new(seed, form);
            (0..QUIET_ROUNDS).for_each(|_| run.round().unwrap());
            run.disk.crash_at(n);
            let result = (0..ROUNDS).try_for_each(|_| run.round());
            if !run.disk.is_down() {
                result.unwrap();
                break;
            }
            assert!(result.is_err());
            for loss in [Loss::Nothing, Loss::Everything, Loss::Random] {
                let disk = run.disk.fork(n);
                disk.crash(loss);
                run.check(&disk, &format!("{form:?}, seed {seed}, change {n}, loss of {loss:?}"));
            }
            n += 1;
        }
        assert!(n > 20, "only {n} changes");
    }
}

#[test]
fn crash_while_opening_loses_nothing_either() {
    for form in FORMS {
        let mut run = Run::new(3, form);
        (0..QUIET_ROUNDS).for_each(|_| run.round().unwrap());
        run.disk.crash_at(7);
        while run.round().is_ok() {}
        let mut n = 1;
        loop {
            let disk = run.disk.fork(n);
            disk.crash(Loss::Nothing);
            disk.crash_at(n);
            let opened = open(&disk, form).is_ok();
            if !disk.is_down() {
                assert!(opened);
                break;
            }
            for loss in [Loss::Nothing, Loss::Everything, Loss::Random] {
                let disk = disk.fork(n);
                disk.crash(loss);
                run.check(&disk, &format!("{form:?}, change {n} of opening, loss of {loss:?}"));
            }
            n += 1;
        }
        assert!(n > 1);
    }
}

#[test]
fn crash_before_the_first_checkpoint_leaves_a_new_store() {
    let (mut new, mut begun) = (0, 0);
    for (form, n) in FORMS.into_iter().flat_map(|form| (1..60).map(move |n| (form, n))) {
        let mut run = Run::new(n, form);
        assert_eq!(run.disk.changes(), 0, "an empty store is no file");
        run.disk.crash_at(n);
        // More than a block: some of it is on disk before the checkpoint is.
        let result = change(&mut run.store, &mut run.random, 200).and_then(|()| run.round());
        if !run.disk.is_down() {
            result.unwrap();
            continue;
        }
        for loss in [Loss::Nothing, Loss::Everything, Loss::Random] {
            let what = format!("{form:?}, change {n}, loss of {loss:?}");
            let disk = run.disk.fork(n);
            disk.crash(loss);
            let (store, recovered) = open_replayed(&disk, form).unwrap();
            assert_eq!(recovered.damage, [], "{what}");
            let is_new = recovered.applied == 0;
            (new, begun) = (new + usize::from(is_new), begun + usize::from(!is_new));
            assert!(!is_new || disk.files().is_empty(), "{what}: {:?}", disk.files());
            drop(store);
            run.check(&disk, &what);
        }
    }
    assert!(new > 100 && begun > 5, "{new} {begun}");
}

/// A store with some history whose newest checkpoint holds everything, and the next log index.
fn at_rest(seed: u64, form: Form) -> (FaultDisk, FileStore, u64) {
    let mut run = Run::new(seed, form);
    (0..QUIET_ROUNDS).for_each(|_| run.round().unwrap());
    let mut applied = QUIET_ROUNDS + 1;
    assert!(run.store.wants_checkpoint(), "there are changes");
    while run.store.wants_checkpoint() {
        checkpoint(&mut run.store, applied).unwrap();
        applied += 1;
        assert!(applied < 50, "a checkpoint leaves nothing undone for ever");
    }
    (run.disk, run.store, applied)
}

#[test]
fn a_confirmed_checkpoint_is_opened_without_a_change_of_the_disk() {
    for (form, seed) in FORMS.into_iter().flat_map(|form| (0..4).map(move |seed| (form, seed))) {
        let (disk, store, applied) = at_rest(seed, form);
        let (name, expected) = (store.newest_checkpoint(), content(&store));
        drop(store);
        let before = disk.changes();
        let (store, recovered) = open_confirmed(&disk, form, name).unwrap();
        assert_eq!((recovered.applied, recovered.damage), (applied - 1, vec![]));
        assert_eq!((content(&store), store.newest_checkpoint()), (expected.clone(), name));
        assert_eq!(disk.changes(), before, "{form:?}, seed {seed}");
        drop(store);
        disk.crash(Loss::Everything);
        let (store, recovered) = open_confirmed(&disk, form, name).unwrap();
        assert_eq!((recovered.damage, content(&store)), (vec![], expected));
        for other in [0, name ^ 1] {
            let before = disk.changes();
            drop(open_confirmed(&disk, form, other).unwrap());
            assert!(disk.changes() > before, "{form:?}, seed {seed}: believed by another name");
        }
    }
}

#[test]
fn a_checkpoint_whose_sync_failed_is_not_the_confirmed_one() {
    // As a control, trusting the unconfirmed checkpoint must lose data in some of the crashes.
    let (mut lost, mut failed) = (0, 0);
    for (form, seed) in FORMS.into_iter().flat_map(|form| (0..20).map(move |seed| (form, seed))) {
        let (disk, mut store, applied) = at_rest(seed, form);
        let name = store.newest_checkpoint();
        change(&mut store, &mut Random(seed), 30).unwrap();
        disk.inject(Rule::new(Operation::Sync, Effect::Fail(EIO)).at("checkpoint").once());
        if checkpoint(&mut store, applied).is_ok() {
            continue;
        }
        failed += 1;
        assert_eq!(store.newest_checkpoint(), name, "nothing newer is on stable storage");
        drop(store);
        let unconfirmed = open(&disk.fork(seed), form).unwrap().0.newest_checkpoint();
        let after_power_loss = |confirmed| {
            let disk = disk.fork(seed);
            let (store, recovered) = open_confirmed(&disk, form, confirmed).unwrap();
            let before = (recovered.applied, content(&store));
            drop(store);
            disk.crash(Loss::Everything);
            let (store, recovered) = open(&disk, form).unwrap();
            (before, recovered.damage.is_empty(), (recovered.applied, content(&store)))
        };
        let (trusted, is_whole, found) = after_power_loss(name);
        assert!(is_whole && trusted == found, "{form:?}, seed {seed}");
        let (trusted, is_whole, found) = after_power_loss(unconfirmed);
        lost += usize::from(!is_whole || trusted != found);
    }
    assert!(failed > 10 && lost > 5, "{failed} failed, {lost} lost");
}
