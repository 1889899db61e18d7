//! The operations of the JetStream API, and the parser of their subjects.

use std::ops::RangeInclusive;

macro_rules! operations {
    ($($variant:ident = $name:literal $arguments:expr,)*) => {
        /// An endpoint of the JetStream API. Direct gets and pull requests go to their stream instead.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Operation {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl Operation {
            /// All operations.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The tokens of its subject between the API's prefix and the arguments.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            fn argument_count(self) -> RangeInclusive<usize> {
                match self {
                    $(Self::$variant => $arguments,)*
                }
            }
        }
    };
}

operations! {
    Info = "INFO" 0..=0,
    Problems = "PROBLEMS" 0..=0,
    StreamNames = "STREAM.NAMES" 0..=0,
    StreamList = "STREAM.LIST" 0..=0,
    StreamCreate = "STREAM.CREATE" 1..=1,
    StreamUpdate = "STREAM.UPDATE" 1..=1,
    StreamInfo = "STREAM.INFO" 1..=1,
    StreamDelete = "STREAM.DELETE" 1..=1,
    StreamPurge = "STREAM.PURGE" 1..=1,
    StreamMsgGet = "STREAM.MSG.GET" 1..=1,
    StreamMsgDelete = "STREAM.MSG.DELETE" 1..=1,
    StreamImport = "STREAM.IMPORT" 1..=1,
    StreamSnapshot = "STREAM.SNAPSHOT" 1..=1,
    StreamRestore = "STREAM.RESTORE" 1..=1,
    StreamLeaderStepdown = "STREAM.LEADER.STEPDOWN" 1..=1,
    StreamPeerRemove = "STREAM.PEER.REMOVE" 1..=1,
    StreamPeerEvacuate = "STREAM.PEER.EVACUATE" 1..=1,
    StreamCancelMove = "STREAM.CANCEL_MOVE" 1..=1,
    StreamRescue = "STREAM.RESCUE" 1..=1,
    ConsumerCreate = "CONSUMER.CREATE" 1..=3,
    ConsumerDurableCreate = "CONSUMER.DURABLE.CREATE" 2..=2,
    ConsumerNames = "CONSUMER.NAMES" 1..=1,
    ConsumerList = "CONSUMER.LIST" 1..=1,
    ConsumerInfo = "CONSUMER.INFO" 2..=2,
    ConsumerDelete = "CONSUMER.DELETE" 2..=2,
    ConsumerPause = "CONSUMER.PAUSE" 2..=2,
    ConsumerUnpin = "CONSUMER.UNPIN" 2..=2,
    ConsumerReset = "CONSUMER.RESET" 2..=2,
    JobsKeys = "CONSUMER.JOBS.KEYS" 2..=3,
    JobsList = "CONSUMER.JOBS.LIST" 2..=3,
    JobsInfo = "CONSUMER.JOBS.INFO" 2..=3,
    JobsCancel = "CONSUMER.JOBS.CANCEL" 2..=3,
    ConsumerLeaderStepdown = "CONSUMER.LEADER.STEPDOWN" 2..=2,
    ConsumerPeerRemove = "CONSUMER.PEER.REMOVE" 2..=2,
    ConsumerPeerEvacuate = "CONSUMER.PEER.EVACUATE" 2..=2,
    AccountStreamMove = "ACCOUNT.STREAM.MOVE" 2..=2,
    AccountStreamCancelMove = "ACCOUNT.STREAM.CANCEL_MOVE" 2..=2,
    AccountPurge = "ACCOUNT.PURGE" 1..=1,
    ServerDigest = "SERVER.DIGEST" 2..=2,
    ServerRemove = "SERVER.REMOVE" 0..=0,
    ServerEvacuate = "SERVER.EVACUATE" 0..=0,
    ServerRescue = "SERVER.RESCUE" 0..=0,
    MetaLeaderStepdown = "META.LEADER.STEPDOWN" 0..=0,
    MetaRescue = "META.RESCUE" 0..=0,
    MetaUpgradeFinalize = "META.UPGRADE.FINALIZE" 0..=0,
    BackupInfo = "BACKUP.INFO" 0..=0,
    BackupCreate = "BACKUP.CREATE" 0..=0,
    BackupRestore = "BACKUP.RESTORE" 0..=0,
}

/// The parsed subject of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) operation: Operation,
    /// Stream, consumer, and filter or key; or account and stream. Only the third may have several tokens.
    pub(super) arguments: [Option<&'a str>; 3],
}

impl<'a> Call<'a> {
    /// `path` is the subject without the API's prefix. `None` if no operation has that name and number of arguments.
    pub(super) fn parse(path: &'a str) -> Option<Self> {
        Operation::ALL.iter().find_map(|&operation| {
            let mut rest = path.strip_prefix(operation.name())?.splitn(4, '.');
            rest.next().filter(|end_of_name| end_of_name.is_empty())?;
            let arguments = [rest.next(), rest.next(), rest.next()];
            let count = arguments.iter().flatten().count();
            operation.argument_count().contains(&count).then_some(Self { operation, arguments })
        })
    }

    /// The first two arguments. One that is absent is empty.
    pub(super) fn names(self) -> [&'a str; 2] {
        [0, 1].map(|at| self.arguments[at].unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operation_is_found_with_its_number_of_arguments_and_no_other() {
        for &operation in Operation::ALL {
            for count in 0..=3 {
                let path = operation.name().to_owned() + &".x".repeat(count);
                let expected = operation.argument_count().contains(&count).then_some(operation);
                assert_eq!(Call::parse(&path).map(|call| call.operation), expected, "{path}");
            }
        }
    }

    #[test]
    fn names_match_whole_tokens_and_a_filter_keeps_its_own() {
        for unknown in ["", "INFOS", "STREAM", "STREAM.INFOS.S", "CONSUMER.INFO.S.c.d.e"] {
            assert!(Call::parse(unknown).is_none(), "{unknown}");
        }
        let call = Call::parse("CONSUMER.CREATE.S.c.a.*.>").unwrap();
        assert_eq!(call.arguments, [Some("S"), Some("c"), Some("a.*.>")]);
    }
}
