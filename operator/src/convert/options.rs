//! Converts JetStream's settings, and moves the server options that have no field into `additionalConfig`.

use config::lang::{self, Value as Config};
use serde_json::{Map, Value, json};

use super::draft::Draft;
use super::listeners::is_enabled;
use super::values;
use crate::cluster::config::{additional, check};
use crate::error::Error;

/// The sections of the server configuration that the chart has a `merge` for.
const SECTIONS: [&str; 6] = ["cluster", "jetstream", "leafnodes", "websocket", "mqtt", "gateway"];

/// Sets `jetstream` and `storage`.
pub(super) fn jetstream(draft: &mut Draft) {
    if !is_enabled(draft, "jetstream") {
        return;
    }
    let has_memory = draft.values.is_enabled("config.jetstream.memoryStore", false);
    draft.set("jetstream.memoryStore.maxSize", if has_memory { json!("1Gi") } else { json!(0) });
    let has_files = draft.values.is_enabled("config.jetstream.fileStore", true);
    if !has_files {
        draft.set("jetstream.fileStore.maxSize", 0);
    }
    if has_files && draft.values.is_enabled("config.jetstream.fileStore.pvc", true) {
        draft.carry(
            "config.jetstream.fileStore.pvc.",
            "storage.volume.",
            &[
                ("size", "size"),
                ("storageClassName", "storageClassName"),
                ("merge.spec.storageClassName", "storageClassName"),
                ("merge.spec.accessModes", "accessModes"),
                ("merge.metadata.labels", "labels"),
                ("merge.metadata.annotations", "annotations"),
            ],
        );
    } else {
        draft.set("storage.ephemeral", json!({}));
    }
    let place = ("config.jetstream.", "jetstream.");
    draft.carry_as(
        values::quantity,
        place,
        &[
            ("memoryStore.maxSize", "memoryStore.maxSize"),
            ("merge.max_memory_store", "memoryStore.maxSize"),
            ("fileStore.maxSize", "fileStore.maxSize"),
            ("merge.max_file_store", "fileStore.maxSize"),
            ("merge.max_outstanding_catchup", "maxOutstandingCatchup"),
        ],
    );
    draft.carry_as(
        values::duration,
        place,
        &[
            ("merge.sync_interval", "fileStore.syncInterval"),
            ("merge.limits.duplicate_window", "limits.duplicateWindow"),
        ],
    );
    draft.carry(
        place.0,
        place.1,
        &[
            ("merge.domain", "domain"),
            ("merge.unique_tag", "uniqueTag"),
            ("merge.request_queue_limit", "requestQueueLimit"),
            ("merge.limits.max_ack_pending", "limits.maxAckPending"),
            ("merge.limits.max_ha_assets", "limits.maxHaAssets"),
            ("merge.limits.max_request_batch", "limits.maxRequestBatch"),
        ],
    );
    encryption(draft);
}

fn encryption(draft: &mut Draft) {
    if let Some(key) = draft.values.take_any("config.jetstream.merge", &["key", "encryption_key"]) {
        // Without its Secret the cluster waits, which is safer than storing in clear text.
        let reference = draft.secret_ref(&key, "encryption-key").unwrap_or_else(|| {
            let name = format!("{}-encryption", draft.name);
            draft.note(
                "config.jetstream.merge.key",
                &format!("its source is unknown: put it into the key `key` of a Secret {name}"),
            );
            json!({ "name": name })
        });
        draft.set("jetstream.encryption.keySecretRef", reference);
        draft.carry("config.jetstream.", "jetstream.", &[("merge.cipher", "encryption.cipher")]);
    }
}

/// Moves the remaining server options that the operator would accept.
pub(super) fn additional(draft: &mut Draft) {
    for section in SECTIONS.map(Some).into_iter().chain([None]) {
        let path =
            section.map_or_else(|| "config.merge".to_owned(), |section| format!("config.{section}.merge"));
        for (key, value) in draft.values.take_map(&path) {
            let option = Map::from_iter([(key.clone(), value.clone())]);
            let obstacle = match section {
                None if SECTIONS.contains(&key.as_str()) => Some(format!("config.{key}.enabled is false")),
                None => obstacle(option),
                Some(section) => obstacle(Map::from_iter([(section.to_owned(), option.into())])),
            };
            match (obstacle, section) {
                (Some(why), _) => draft.note(&format!("{path}.{key}"), &format!("not carried over: {why}")),
                (None, Some(section)) => draft.spec["additionalConfig"][section][key] = value,
                (None, None) => draft.spec["additionalConfig"][key] = value,
            }
        }
    }
}

/// Why `additionalConfig` cannot hold an option.
fn obstacle(option: Map<String, Value>) -> Option<String> {
    let mut root = Config::map();
    let every_section = json!({
        "jetstream": {}, "cluster": { "name": "a", "port": 6222 }, "gateway": { "name": "a", "port": 7222 },
        "leafnodes": { "port": 7422 }, "websocket": { "port": 8080, "no_tls": true }, "mqtt": { "port": 1883 },
    });
    let result = additional::merge(&mut root, every_section.as_object()?, true)
        .and_then(|()| additional::merge(&mut root, &option, false))
        .and_then(|()| check::load(&lang::render(&root)));
    match result {
        _ if values::is_indirect(&option.into()) => Some("it uses a variable or an included file".to_owned()),
        Ok(_) => None,
        Err(Error::Owned { .. }) => Some("the operator sets this option".to_owned()),
        Err(error) => Some(error.to_string()),
    }
}
