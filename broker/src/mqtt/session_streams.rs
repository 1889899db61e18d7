//! Moves sessions out of the streams in which old versions of nats-server kept one record each.
//!
//! A stream is deleted only after `$MQTT_sess` has a record of its session.

use jetstream::source::short_hash;

use super::record::Record;
use super::requests::StoreError;
use super::store::{Query, Save, Store};

/// The start of such a stream's name and subject. The hash of the client identifier follows.
const PREFIX: &str = "$MQTT_sess_";

/// Moves all sessions of the account.
pub(super) async fn convert(store: &Store) -> Result<(), StoreError> {
    let names = store.stream_names(PREFIX).await?;
    store.requests.join(names.iter().map(|name| convert_one(store, name)).collect()).await?;
    Ok(())
}

async fn convert_one(store: &Store, name: &str) -> Result<(), StoreError> {
    let hash = &name[PREFIX.len()..];
    let is_session = |json: &[u8]| Record::decode(json).is_ok_and(|record| short_hash(&record.id) == hash);
    let Some(stored) = store.get(name, Query::Last(name)).await?.filter(|stored| is_session(&stored.data))
    else {
        tracing::warn!("Keeping the stream {name:?}, which holds no MQTT session");
        return Ok(());
    };
    // A record that exists already is newer.
    store.save_session(hash, &stored.data, 0, Save::Update).await?;
    store.delete_stream(name).await?;
    tracing::info!("Moved the MQTT session in the stream {name:?} to $MQTT_sess");
    Ok(())
}
