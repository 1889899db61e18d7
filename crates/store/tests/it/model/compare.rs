//! The same questions to a store and to the model.

use store::Timestamp;
use store::stream::{Filter, StreamStore};

use crate::model::Numbers;
use crate::model::oracle::Model;
use crate::model::workload::Subjects;

/// Asks each question once with arguments drawn by chance.
pub(crate) fn sample(store: &dyn StreamStore, model: &Model, subjects: &Subjects, numbers: &mut Numbers) {
    let state = model.state();
    assert_eq!((store.state(), store.first_timestamp()), (state, model.first_timestamp()));
    let filter = &subjects.filter(numbers);
    let end = state.last_sequence + 3;
    // Mostly where messages are, which may be far apart.
    let sequences = model.sequences();
    let mut position = || match sequences.len() as u64 {
        0 => numbers.below(end),
        length if numbers.below(4) > 0 => {
            let near = sequences[numbers.below(length) as usize] + numbers.below(3);
            near.saturating_sub(1)
        }
        _ => numbers.below(end),
    };
    let (at, other) = (position(), position());
    sequence(store, model, at);
    by_filter(store, model, filter, at);
    by_filter(store, model, &Filter::All, at);
    count(store, model, filter, (at.min(other), at.max(other)));
    count(store, model, &Filter::All, (at, other));
    let max = numbers.below(6) as usize;
    assert_eq!(
        store.last_per_subject(filter, at, max).unwrap(),
        model.last_per_subject(filter, at, max),
        "{filter:?} up to {at}, {max} at most"
    );
    assert_eq!(store.deleted(at, max), model.deleted(at, max), "from {at}, {max} at most");
    if max > 3 {
        last_per_subject_in_parts(store, model, filter, at, max);
    }
    times(store, model, numbers, max);
    for_each_subject(store, model, filter, max + 1);
    if max == 0 {
        search(store, model, filter, (at.min(other), at.max(other)), 1 << (2 * numbers.below(6)));
    }
    let literal = subjects.literal(numbers);
    let expected = model.subjects(&Filter::one(&literal)).first().map(|(_, state)| *state);
    assert_eq!(store.subject_state(&literal), expected);
}

/// Asks every question about every message.
pub(crate) fn everything(
    store: &mut dyn StreamStore,
    model: &Model,
    subjects: &Subjects,
    numbers: &mut Numbers,
) {
    let state = model.state();
    let filters: Vec<Filter> = (0..4).map(|_| subjects.filter(numbers)).chain([Filter::All]).collect();
    for at in model.sequences().into_iter().flat_map(|at| [at - 1, at, at + 1]) {
        sequence(store, model, at);
        for filter in &filters {
            by_filter(store, model, filter, at);
            count(store, model, filter, (0, at));
            count(store, model, filter, (at, state.last_sequence));
            count(store, model, filter, (at, u64::MAX));
        }
    }
    for filter in &filters {
        for_each_subject(store, model, filter, usize::MAX);
        for up_to in [state.last_sequence, state.last_sequence / 2, u64::MAX] {
            assert_eq!(
                store.last_per_subject(filter, up_to, usize::MAX).unwrap(),
                model.last_per_subject(filter, up_to, usize::MAX),
                "{filter:?} up to {up_to}"
            );
        }
        by_filter(store, model, filter, u64::MAX);
        for max in [1, 7, usize::MAX] {
            search(store, model, filter, (0, u64::MAX), max);
        }
    }
    for_each_count(store, model, &subjects.literal(numbers));
    for (subject, expected) in model.subjects(&Filter::All) {
        assert_eq!(store.subject_state(&subject), Some(expected));
    }
    assert_eq!(store.deleted(0, usize::MAX), model.deleted(0, usize::MAX));
    for max in [0, 1, usize::MAX] {
        times(store, model, numbers, max);
    }
    assert_eq!(store.take_damage(), []);
}

/// Follows a filter through the stream in both directions, and runs the other queries on a random range.
pub(crate) fn filtered(store: &dyn StreamStore, model: &Model, filter: &Filter, numbers: &mut Numbers) {
    let sequences = model.sequences();
    let mut position = || sequences[numbers.below(sequences.len() as u64) as usize];
    let (one, other) = (position(), position());
    let (start, end) = (one.min(other), one.max(other));
    // A dense filter is sampled.
    let stride = (model.count(filter, 0..=u64::MAX) / 40).max(1) as usize;
    let mut from = 0;
    while let Some(message) = model.next(filter, from) {
        by_filter(store, model, filter, from);
        by_filter(store, model, filter, message.sequence - 1);
        let skipped = sequences.partition_point(|sequence| *sequence < message.sequence) + stride - 1;
        from = sequences[skipped.min(sequences.len() - 1)] + 1;
    }
    by_filter(store, model, filter, from);
    for range in [(start, end), (0, end), (start, u64::MAX)] {
        count(store, model, filter, range);
    }
    search(store, model, filter, (start, end), 1 << (2 * numbers.below(7)));
    last_per_subject_in_parts(store, model, filter, end, 50);
    let expected = model.last_per_subject(filter, end, usize::MAX);
    assert_eq!(store.last_per_subject(filter, end, usize::MAX).unwrap(), expected, "{filter:?} up to {end}");
    for_each_subject(store, model, filter, usize::MAX);
}

fn sequence(store: &dyn StreamStore, model: &Model, at: u64) {
    let expected = model.load(at);
    assert_eq!(
        store.subject_of(at).unwrap(),
        expected.as_ref().map(|message| message.subject.clone()),
        "{at}"
    );
    assert_eq!(store.load(at).unwrap(), expected, "{at}");
}

fn by_filter(store: &dyn StreamStore, model: &Model, filter: &Filter, at: u64) {
    assert_eq!(store.next(filter, at).unwrap(), model.next(filter, at), "{filter:?} from {at}");
    assert_eq!(store.last(filter, at).unwrap(), model.last(filter, at), "{filter:?} up to {at}");
}

fn count(store: &dyn StreamStore, model: &Model, filter: &Filter, (start, end): (u64, u64)) {
    let (counted, expected) = (store.count(filter, start..=end).unwrap(), model.count(filter, start..=end));
    assert_eq!(counted, expected, "{filter:?} in {start}..={end}");
}

/// The steps of a search together find exactly the matching messages.
fn search(store: &dyn StreamStore, model: &Model, filter: &Filter, (start, end): (u64, u64), max: usize) {
    let (mut found, mut next) = (Vec::new(), Some(start));
    while let Some(from) = next {
        let step = store.search(filter, from..=end, max).unwrap();
        assert!(step.sequences.len() <= max && step.next.is_none_or(|next| next > from), "{step:?}");
        found.extend(step.sequences);
        next = step.next;
    }
    let mut expected = model.sequences();
    expected.retain(|at| (start..=end).contains(at) && filter.matches(&model.load(*at).unwrap().subject));
    assert_eq!(found, expected, "{filter:?} in {start}..={end}, {max} per step");
}

fn last_per_subject_in_parts(
    store: &dyn StreamStore,
    model: &Model,
    filter: &Filter,
    up_to: u64,
    size: usize,
) {
    let (mut found, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(start) = next.take() {
        let mut examined = 0;
        let mut proceed = |subject: &[u8]| {
            examined += 1;
            next = (examined > size).then(|| subject.to_vec());
            next.is_none()
        };
        found.extend(store.last_per_subject_from(filter, up_to, &start, &mut proceed).unwrap());
    }
    found.sort_unstable();
    assert_eq!(Some(found), model.last_per_subject(filter, up_to, usize::MAX), "{filter:?} up to {up_to}");
}

fn for_each_count(store: &dyn StreamStore, model: &Model, start: &[u8]) {
    let mut found = Vec::new();
    store.for_each_count(start, &mut |subject, messages| {
        found.push((subject.to_vec(), messages));
        true
    });
    let later = model.subjects(&Filter::All).into_iter().filter(|(subject, _)| &subject[..] >= start);
    assert_eq!(found, Vec::from_iter(later.map(|(subject, state)| (subject, state.messages))));
}

fn for_each_subject(store: &dyn StreamStore, model: &Model, filter: &Filter, max: usize) {
    let mut found = Vec::new();
    store.for_each_subject(filter, &mut |subject, messages| {
        let state = store.subject_state(subject).unwrap();
        assert_eq!(messages, state.messages);
        found.push((subject.to_vec(), state));
        found.len() < max
    });
    let mut expected = model.subjects(filter);
    expected.truncate(max);
    assert_eq!(found, expected, "{filter:?}, {max} at most");
}

fn times(store: &dyn StreamStore, model: &Model, numbers: &mut Numbers, max: usize) {
    assert_eq!(store.next_expiry(), model.next_expiry());
    let around = model.state().last_timestamp.map_or(0, |time| time.0) - 500;
    let mut time = || Timestamp(around + numbers.below(600) as i64);
    let (at, now) = (time(), time());
    assert_eq!(store.sequence_at(at).unwrap(), model.sequence_at(at), "{at:?}");
    for before in [None, Some(time())] {
        let (found, all) = (store.expired(now, before, max), model.expired(now, before));
        let told = format!("now {now:?}, stored before {before:?}, {max} at most");
        assert_eq!(found.len(), all.len().min(max), "{told}");
        assert!(found.is_sorted_by(|left, right| left < right), "{told}: {found:?}");
        assert!(
            found.iter().all(|sequence| all.binary_search(sequence).is_ok()),
            "{told}: {found:?} of {all:?}"
        );
    }
}
