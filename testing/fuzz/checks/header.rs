//! Invariants of editing any bytes that are taken for a header block.

use codec::header::{self, Builder};

/// Removes and replaces the names that are in `data`, and some that other names contain.
pub(crate) fn check(data: &[u8]) {
    let mut names: Vec<&[u8]> = vec![b"Nats-Msg-Id", b"Msg-Id", b"N", b""];
    names.extend(header::fields(data).map(|(name, _)| name).take(8));
    for name in names {
        let others: Vec<_> = header::fields(data).filter(|field| field.0 != name).collect();
        let stripped = header::without(data, |found| found == name);
        assert_eq!(stripped.is_some(), header::find(data, name).is_some());
        assert!(header::fields(stripped.as_deref().unwrap_or(data)).eq(others.iter().copied()));
        let replaced = Builder::with(data, name, b"new").finish();
        assert_eq!(header::find(&replaced, name), Some(&b"new"[..]));
        assert!(header::fields(&replaced).filter(|field| field.0 != name).eq(others));
    }
}
