//! The hash in the pod template whose change starts a rollout: `<options>-<layout>`.

use crate::digest;

/// Combines the hash of the configuration that last needed a restart with the `layout` of the mounted files.
pub(super) fn new(options: &str, layout: &str) -> String {
    format!("{options}-{}", digest::hash(&[layout]))
}

/// The part that stands for the options.
pub(super) fn options(hash: &str) -> Option<&str> {
    split(hash).map(|(options, _)| options)
}

/// The part that stands for the mounted files.
pub(super) fn layout(hash: &str) -> Option<&str> {
    split(hash).map(|(_, layout)| layout)
}

fn split(hash: &str) -> Option<(&str, &str)> {
    hash.split_once('-')
}
