//! The command line of `myelin backup`. The comments on flags are their help texts.

use std::path::PathBuf;
use std::time::Duration;

use api::Time;
use api::jetstream::backup::{CLOCK_SKEW_MAX, NAME_BYTES_MAX, StreamSelection, is_valid_name};
use backup::ClusterId;
use clap::{Args, Command, FromArgMatches as _, Subcommand};

use super::storage::Storage;
use crate::command::{Endpoint, EndpointFlags, Usage, parse_arguments, time};

const SERVERS: EndpointFlags = EndpointFlags { urls: "server", prefix: "", variable: "MYELIN_BACKUP_SERVER" };

const EXAMPLES: &str = "\
Examples:
  myelin backup create before-upgrade --keep-for 90d --server nats://sys:password@localhost
  myelin backup restore --time 10m --stream APP/orders=orders-copy --creds sys.creds --server nats://localhost
  myelin backup list -c server.conf
  myelin backup verify -c server.conf --all-points
  myelin backup export ./export --url s3://backups/nats --region eu-west-1";
const CREATE_EXAMPLES: &str = "\
Example:
  myelin backup create before-upgrade --keep-for 90d --server nats://sys:password@localhost";
const RESTORE_EXAMPLES: &str = "\
Examples, with MYELIN_BACKUP_SERVER=nats://sys:password@localhost:
  myelin backup restore --stream APP/orders --time 2026-12-26T14:03:00Z
  myelin backup restore --stream APP/orders=orders-copy --backup before-upgrade
  myelin backup restore --from-other-cluster";
const LIST_EXAMPLES: &str = "\
Examples:
  myelin backup list -c server.conf
  myelin backup list -c server.conf --stream APP/orders";
const VERIFY_EXAMPLES: &str = "\
Examples:
  myelin backup verify -c server.conf --backup before-upgrade
  myelin backup verify --url s3://backups/nats --key-file backup.keys --all-points";
const EXPORT_EXAMPLES: &str = "\
Example:
  myelin backup export ./export -c server.conf --time 1h
  nats backup restore account ./export/APP";

pub(super) struct Options {
    pub(super) action: Action,
    /// For the actions that need servers.
    pub(super) endpoint: Option<Endpoint>,
}

#[derive(Subcommand)]
pub(super) enum Action {
    /// Back up every stream now, and keep that state under a name
    #[command(after_help = CREATE_EXAMPLES)]
    Create(Create),
    /// Restore streams into running servers; it never deletes or overwrites one
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(Restore),
    /// Show the clusters, named backups and streams in a bucket
    #[command(after_help = LIST_EXAMPLES)]
    List(List),
    /// Read restore points completely, and report every damaged or missing object
    #[command(after_help = VERIFY_EXAMPLES)]
    Verify(Verify),
    /// Write restore points as directories for `nats backup restore`
    #[command(after_help = EXPORT_EXAMPLES)]
    Export(Export),
}

#[derive(Args)]
pub(super) struct Create {
    /// The backup's name
    #[arg(value_parser = name)]
    pub(super) name: String,
    /// How long to keep it, such as 90d [default and minimum: the servers' retention]
    #[arg(long, value_name = "DURATION", value_parser = config::parse_long_duration)]
    pub(super) keep_for: Option<Duration>,
}

#[derive(Args)]
pub(super) struct Restore {
    #[command(flatten)]
    pub(super) moment: Moment,
    /// Restore only this stream, or only its messages into a new stream COPY; repeatable
    #[arg(long = "stream", value_name = "ACCOUNT/NAME[=COPY]", value_parser = stream_with_copy)]
    pub(super) streams: Vec<StreamSelection>,
    /// Read the backup of this cluster [default: the connected one]
    #[arg(long, value_name = "ID")]
    pub(super) cluster_id: Option<ClusterId>,
    /// Read the backup of the only other cluster in the bucket
    #[arg(long, conflicts_with = "cluster_id")]
    pub(super) from_other_cluster: bool,
    /// Continue the restore with this id [default: a new one]
    #[arg(long, value_parser = name)]
    pub(super) id: Option<String>,
    /// Fail instead of waiting for existing streams to be deleted
    #[arg(long)]
    pub(super) no_wait: bool,
}

#[derive(Args)]
pub(super) struct List {
    /// Show every restore point of this stream; repeatable
    #[arg(long = "stream", value_name = "ACCOUNT/NAME", value_parser = stream)]
    pub(super) streams: Vec<StreamSelection>,
    /// Show only this cluster
    #[arg(long, value_name = "ID")]
    pub(super) cluster_id: Option<ClusterId>,
    #[command(flatten)]
    pub(super) storage: Storage,
}

#[derive(Args)]
pub(super) struct Verify {
    /// Check every restore point, also of deleted streams
    #[arg(long, conflicts_with_all = ["time", "backup"])]
    pub(super) all_points: bool,
    #[command(flatten)]
    pub(super) source: Source,
}

#[derive(Args)]
pub(super) struct Export {
    /// A new directory. It gets ACCOUNT/STREAM for each stream
    pub(super) directory: PathBuf,
    #[command(flatten)]
    pub(super) source: Source,
}

/// Restore points in a bucket.
#[derive(Args)]
pub(super) struct Source {
    #[command(flatten)]
    pub(super) moment: Moment,
    /// Read only this stream; repeatable
    #[arg(long = "stream", value_name = "ACCOUNT/NAME", value_parser = stream)]
    pub(super) streams: Vec<StreamSelection>,
    /// The cluster, if the bucket has several
    #[arg(long, value_name = "ID")]
    pub(super) cluster_id: Option<ClusterId>,
    #[command(flatten)]
    pub(super) storage: Storage,
}

#[derive(Args)]
pub(super) struct Moment {
    /// Use the state at a time such as '2026-12-26 14:03' (local) or RFC 3339, or an age such as 2d [default: the newest]
    #[arg(long, value_parser = past_time)]
    pub(super) time: Option<Time>,
    /// Use the state of a named backup
    #[arg(long, value_name = "NAME", conflicts_with = "time")]
    pub(super) backup: Option<String>,
}

impl Options {
    pub(super) fn parse(arguments: &[String], env: impl Fn(&str) -> Option<String>) -> Result<Self, Usage> {
        let matches = parse_arguments(command(), arguments)?;
        let action = Action::from_arg_matches(&matches).map_err(|error| Usage::error(&error.to_string()))?;
        let connected =
            matches.subcommand().filter(|_| matches!(action, Action::Create(_) | Action::Restore(_)));
        let endpoint = connected.map(|(_, matches)| SERVERS.read(matches, &env));
        endpoint.iter().try_for_each(|endpoint| SERVERS.require(endpoint))?;
        Ok(Self { action, endpoint })
    }
}

fn command() -> Command {
    let connected = |command: Command| {
        command.next_help_heading("Connection, as a system user").args(SERVERS.arguments())
    };
    Action::augment_subcommands(Command::new("myelin backup"))
        .bin_name("myelin backup")
        .no_binary_name(true)
        .about(
            "Works with the continuous backup that `jetstream { backup { ... } }` writes to object storage.",
        )
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .mut_subcommands(
            |own| if matches!(own.get_name(), "create" | "restore") { connected(own) } else { own },
        )
}

fn name(text: &str) -> Result<String, String> {
    let valid = is_valid_name(text).then(|| text.to_owned());
    valid.ok_or_else(|| format!("use 1 to {NAME_BYTES_MAX} letters, digits, '-', '_' or '.'"))
}

fn past_time(text: &str) -> Result<Time, String> {
    let (time, now) = (time::parse(text)?, time::now());
    if time.saturating_since(now) > CLOCK_SKEW_MAX {
        return Err(format!("it is in the future; check its time zone, since it is now {now}"));
    }
    Ok(time)
}

/// An account's name can contain a slash, but a stream's cannot.
fn stream(text: &str) -> Result<StreamSelection, String> {
    let parts = text.rsplit_once('/').filter(|(account, name)| !account.is_empty() && !name.is_empty());
    let (account, name) = parts.ok_or("use ACCOUNT/NAME; without accounts, that is '$G/NAME'")?;
    Ok(StreamSelection { account: account.to_owned(), name: name.to_owned(), copy_as: String::new() })
}

fn stream_with_copy(text: &str) -> Result<StreamSelection, String> {
    let parts = text.rsplit_once('=').filter(|(_, copy)| !copy.contains('/'));
    let (original, copy) = parts.unwrap_or((text, ""));
    Ok(StreamSelection { copy_as: copy.to_owned(), ..stream(original)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Usage> {
        Options::parse(&Vec::from_iter(line.split(' ').map(str::to_owned)), |_| None)
    }

    #[test]
    fn every_example_is_valid() {
        command().debug_assert();
        let all =
            [EXAMPLES, CREATE_EXAMPLES, RESTORE_EXAMPLES, LIST_EXAMPLES, VERIFY_EXAMPLES, EXPORT_EXAMPLES];
        for line in
            all.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix("  myelin backup "))
        {
            let arguments = Vec::from_iter(line.split(' ').map(str::to_owned));
            let usage = Options::parse(&arguments, |_| Some("nats://localhost".to_owned())).err();
            assert!(usage.is_none(), "{line}: {usage:?}");
        }
    }

    #[test]
    fn names_may_contain_the_separators() {
        for (text, expected) in [
            ("A/s", ["A", "s", ""]),
            ("a/b=c/s", ["a/b=c", "s", ""]),
            ("A/s=copy", ["A", "s", "copy"]),
            ("A/s=t=", ["A", "s=t", ""]),
        ] {
            let StreamSelection { account, name, copy_as } = stream_with_copy(text).unwrap();
            assert_eq!([account, name, copy_as], expected);
        }
    }

    #[test]
    fn a_duration_counts_back_from_now() {
        let ago = time::now().saturating_since(past_time("1d1h").unwrap());
        assert_eq!((ago.as_secs() + 1800) / 3600, 25);
    }

    #[test]
    fn mistakes_name_their_remedy() {
        for (line, remedy) in [
            ("create first", "--server or MYELIN_BACKUP_SERVER"),
            ("create a/b -s x --user sys --password -p", "letters, digits"),
            ("restore --server x --stream orders", "use ACCOUNT/NAME"),
            ("restore --server x --time yesterday", "such as 2026-12-26T14:03:00Z"),
            ("restore --server x --time 9000-01-01T00:00:00Z", "check its time zone"),
            ("restore --server x --time 1h --backup first", "cannot be used with"),
            ("restore --server x --cluster-id 12", "16 hex digits"),
            ("restore nats://sys:s3cret@host", "[hidden]@host"),
            ("create first --server x --domain *", "without spaces or wildcards"),
            ("list", "--config <FILE>|--url <URL>"),
            ("list -c file --region eu", "cannot be used with"),
        ] {
            let usage = parse(line).err().unwrap();
            assert!(usage.is_error && usage.text.contains(remedy), "{line}: {}", usage.text);
        }
    }
}
