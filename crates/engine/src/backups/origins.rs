//! Connects restored sources to the origins that the same restore creates.
//!
//! A restored stream has a new identity. A source would take it for a recreated origin, and store all its messages a
//! second time.

use std::collections::BTreeMap;

use backup::{Archive, Error, Manifest, Point};
use jetstream::snapshot::document::SourcePosition;
use jetstream::source::identity;

use super::context::Context;

/// The streams that a restore creates under their own names: by name, each with its account and point.
#[derive(Default)]
pub(super) struct Origins(BTreeMap<String, Vec<(String, Point)>>);

impl Origins {
    pub(super) fn insert(&mut self, account: &str, name: &str, point: &Point) {
        self.0.entry(name.to_owned()).or_default().push((account.to_owned(), point.clone()));
    }

    /// The positions from which a stream's sources continue. `is_taken` tells by account and name whether another
    /// stream keeps the restore from creating one.
    pub(super) async fn positions(
        &self,
        cx: &Context,
        manifest: &Manifest,
        is_taken: impl Fn(&str, &str) -> bool,
    ) -> Result<Vec<SourcePosition>, Error> {
        let mut positions = manifest.sources.clone();
        for (source, position) in manifest.config.sources.iter().zip(&mut positions) {
            let is_origin = |(account, point): &&(String, Point)| match position.identity.as_str() {
                "" => source.external.is_none() && *account == manifest.stream.account,
                known => point.dir.created().is_some_and(|created| identity(created) == known),
            };
            let origin = self.0.get(&source.name).into_iter().flatten().find(is_origin);
            let Some((_, point)) = origin.filter(|(account, _)| !is_taken(account, &source.name)) else {
                continue;
            };
            match Archive::open(&cx.cluster.repository, point).await {
                // The origin's point may be older, and then it uses the later sequences again.
                Ok(origin) => {
                    let sequence = position.sequence.min(origin.manifest.state.last_seq);
                    *position = SourcePosition { sequence, identity: String::new() };
                }
                // The origin's own restore reports that.
                Err(error) if error.is_unreadable() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(positions)
    }
}
