//! The engine's backup settings, from the options and the files that they name.

use std::sync::Arc;

use backup::Keys;
use config::options::{self, ObjectStorage, Options};
use engine::BackupSettings;

use crate::object_storage::{self, Client, Material, OpenError, S3Bucket};

/// A configured backup, or none.
#[derive(Debug, Clone, Default)]
pub struct Backup(Option<Configured>);

#[derive(Debug, Clone)]
struct Configured {
    settings: Arc<BackupSettings>,
    storage: ObjectStorage,
    bucket: Arc<S3Bucket>,
    /// The client that a reload has prepared for `bucket`.
    next_client: Option<Arc<Client>>,
}

impl Configured {
    /// Whether uploads and restores can continue. Work that has been refused starts again, which ends its backoff.
    fn can_continue(&self, new: &options::Backup, keys: &Keys) -> bool {
        let BackupSettings { interval, retention, ref exclude, .. } = *self.settings;
        (&self.storage.url, &self.storage.endpoint) == (&new.storage.url, &new.storage.endpoint)
            && (interval, retention, exclude) == (new.interval, new.retention, &new.exclude)
            && self.settings.keys.ids() == keys.ids()
            && !self.bucket.has_refused()
    }
}

impl Backup {
    /// Reads the files. The result shares `self`'s settings if only the access to the bucket has changed. Blocks.
    pub fn prepare(&self, options: &Options) -> Result<Self, OpenError> {
        let Some(own) = options.jetstream.backup.as_ref().filter(|_| options.jetstream.enabled) else {
            return Ok(Self(None));
        };
        let material =
            Material::read(&own.storage, own.key_file.as_deref(), |name| std::env::var(name).ok())?;
        let keys = material.keys();
        if let Some(old) = self.0.as_ref().filter(|old| old.can_continue(own, &keys)) {
            let next_client = Some(Arc::new(Client::new(&material)?));
            return Ok(Self(Some(Configured { next_client, ..old.clone() })));
        }
        let bucket = object_storage::open(&material)?;
        let settings = BackupSettings {
            bucket: Arc::<S3Bucket>::clone(&bucket),
            keys,
            interval: own.interval,
            retention: own.retention,
            exclude: own.exclude.clone(),
            segment_bytes: BackupSettings::SEGMENT_BYTES,
        };
        Ok(Self(Some(Configured {
            settings: Arc::new(settings),
            storage: own.storage.clone(),
            bucket,
            next_client: None,
        })))
    }

    /// Switches the running work to the prepared credentials.
    pub(super) fn commit(&self) {
        if let Some(Configured { bucket, next_client: Some(client), .. }) = &self.0 {
            bucket.set_client(Arc::clone(client));
        }
    }

    pub(super) fn settings(&self) -> Option<Arc<BackupSettings>> {
        self.0.as_ref().map(|own| Arc::clone(&own.settings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::flags::Overrides;
    use config::lang::Source;

    struct Text(String);

    impl Source for Text {
        fn read(&self, _: &str) -> Result<String, String> {
            Ok(self.0.clone())
        }

        fn env(&self, _: &str) -> Option<String> {
            None
        }
    }

    #[test]
    fn the_settings_are_kept_until_an_option_or_a_file_changes() {
        let keys = tempfile::NamedTempFile::new().unwrap();
        let prepare = |old: &Backup, interval: &str, key: &str| {
            std::fs::write(&keys, key).unwrap();
            let text = format!(
                "jetstream {{ backup {{ url: 's3://b', endpoint: 'http://127.0.0.1:1', access_key_id: AKID, \
                 secret_access_key: s, key_file: {:?}, interval: '{interval}' }} }}",
                keys.path()
            );
            let loaded = config::load(&Text(text), Some("file"), &Overrides::default()).unwrap();
            old.prepare(&loaded.options).unwrap()
        };
        let first = prepare(&Backup::default(), "1m", "key");
        let is_kept = |new: Backup| Arc::ptr_eq(&first.settings().unwrap(), &new.settings().unwrap());
        assert!(is_kept(prepare(&first, "60s", "key\r\n")));
        assert!(!is_kept(prepare(&first, "2m", "key")));
        assert!(!is_kept(prepare(&first, "1m", "new\nkey")));
        assert!(!format!("{first:?}").contains("AKID"));
        assert!(first.prepare(&Options::default()).unwrap().settings().is_none());
    }
}
