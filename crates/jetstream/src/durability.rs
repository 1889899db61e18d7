//! How safely a stream keeps its messages. A dead letter names that of its job, and its stream must not offer less.

use api::jetstream::stream::{PersistMode, Storage, StreamConfig};

/// The header of a dead letter with the durability of its job, such as `file 3`. It is not stored.
pub(crate) const HEADER: &[u8] = b"Nats-Dead-Letter-Durability";

/// Where a message is when it is acknowledged, from least to most safe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Medium {
    Memory,
    /// On its way to a file.
    Async,
    File,
}

impl Medium {
    const ALL: [Self; 3] = [Self::Memory, Self::Async, Self::File];

    fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Async => "async",
            Self::File => "file",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Durability {
    medium: Medium,
    replicas: u64,
}

impl Durability {
    pub(crate) fn of(config: &StreamConfig) -> Self {
        let medium = match config.storage {
            Storage::Memory => Medium::Memory,
            Storage::File if config.persist_mode == PersistMode::Async => Medium::Async,
            Storage::File => Medium::File,
        };
        Self { medium, replicas: u64::try_from(config.num_replicas).unwrap_or(1).max(1) }
    }

    /// Reads the value of [`HEADER`].
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let (name, replicas) = str::from_utf8(value).ok()?.split_once(' ')?;
        let medium = Medium::ALL.into_iter().find(|own| own.name() == name)?;
        Some(Self { medium, replicas: replicas.parse().ok()? })
    }

    /// The value of [`HEADER`].
    pub(crate) fn encode(self) -> String {
        format!("{} {}", self.medium.name(), self.replicas)
    }

    /// How a stream with this durability falls short of the job's, with the remedy.
    pub(crate) fn shortfall(self, job: Self) -> Option<String> {
        match self.medium {
            Medium::Memory if job.medium > self.medium => {
                Some("is in memory, and the job is on disk; store the letters in a file stream".to_owned())
            }
            Medium::Async if job.medium > self.medium => Some(
                "has persist_mode async, and the job is synced; store the letters in a stream without it"
                    .to_owned(),
            ),
            _ if self.replicas < job.replicas => Some(format!(
                "has {} of the job's {} replicas; raise its replicas",
                self.replicas, job.replicas
            )),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_needs_the_medium_and_the_replicas_of_its_job() {
        let parse = |text: &str| Durability::parse(text.as_bytes()).unwrap();
        for (letter, job, is_enough) in [
            ("file 3", "file 3", true),
            ("file 5", "memory 3", true),
            ("async 1", "memory 1", true),
            ("async 1", "async 1", true),
            ("file 1", "memory 3", false),
            ("async 1", "file 1", false),
            ("memory 3", "async 1", false),
        ] {
            assert_eq!(parse(letter).shortfall(parse(job)).is_none(), is_enough, "{letter} for {job}");
            assert_eq!(parse(job).encode(), job);
        }
        for text in ["", "file", "tape 1", "file -1"] {
            assert_eq!(Durability::parse(text.as_bytes()), None, "{text}");
        }
    }
}
