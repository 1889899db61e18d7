//! The engine's backup settings, from the options and the files that they name.

use std::sync::Arc;

use config::options::{self, Options};
use engine::BackupSettings;

use crate::object_storage::{self, Material, OpenError};

/// A configured backup, or none.
#[derive(Debug, Clone, Default)]
pub struct Backup(Option<(Arc<BackupSettings>, options::Backup, Material)>);

impl Backup {
    /// Reads the files. The result shares `self`'s settings if nothing has changed, so uploads continue. Blocks.
    pub fn prepare(&self, options: &Options) -> Result<Self, OpenError> {
        let Some(own) = options.jetstream.backup.as_ref().filter(|_| options.jetstream.enabled) else {
            return Ok(Self(None));
        };
        let material =
            Material::read(&own.storage, own.key_file.as_deref(), |name| std::env::var(name).ok())?;
        if self.0.as_ref().is_some_and(|(_, old, old_material)| (old, old_material) == (own, &material)) {
            return Ok(self.clone());
        }
        let settings = BackupSettings {
            bucket: object_storage::open(&material)?,
            keys: material.keys(),
            interval: own.interval,
            retention: own.retention,
            exclude: own.exclude.clone(),
            segment_bytes: BackupSettings::SEGMENT_BYTES,
        };
        Ok(Self(Some((Arc::new(settings), own.clone(), material))))
    }

    pub(super) fn settings(&self) -> Option<Arc<BackupSettings>> {
        self.0.as_ref().map(|(settings, ..)| Arc::clone(settings))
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
