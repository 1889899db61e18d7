//! Command line of the operator.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser, ValueEnum};
use crd::annotation::CONTROLLER_CLASS;
use crd::common::Duration as Span;
use crd::jetstream::options::DeletionPolicy;
use kube::ResourceExt;

/// The bcrypt cost that nats-server's tools use.
const PASSWORD_COST_DEFAULT: u32 = 11;

/// Kubernetes operator for NATS clusters, JetStream resources and autoscalers.
#[derive(Parser)]
#[command(name = "myelin-operator", version, no_binary_name = true, args_override_self = true)]
struct Arguments {
    /// A one-off task to run instead of the controllers.
    task: Option<Task>,
    /// With uninstall: remove the operator's finalizers instead of failing.
    #[arg(long, default_value_t = false)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    release_finalizers: bool,
    /// With convert: the values file of the NATS Helm chart. Standard input if omitted.
    #[arg(long, value_name = "FILE")]
    values: Option<PathBuf>,
    /// With convert: the name of the NatsCluster.
    #[arg(long, default_value = "myelin")]
    name: String,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Clone, Copy, ValueEnum)]
enum Task {
    /// Fail if any resource still has the operator's finalizer.
    Uninstall,
    /// Print the NatsCluster for the values of the NATS Helm chart, and list what it leaves out.
    Convert,
}

/// The operator's settings.
#[derive(Args, Clone, Debug)]
pub struct Settings {
    /// Comma-separated namespaces to watch. All namespaces if omitted.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', action = ArgAction::Set)]
    pub watch_namespaces: Vec<String>,
    /// Server image for NatsClusters that do not set one.
    #[arg(long, value_name = "IMAGE", default_value = concat!("myelin/broker:", env!("CARGO_PKG_VERSION")))]
    pub nats_image: String,
    /// Reconcile only resources whose myelin.dev/controller-class annotation has this value.
    #[arg(long, value_name = "CLASS", default_value = "")]
    pub controller_class: String,
    /// Listen address for /metrics, /healthz and /readyz. 0.0.0.0 includes IPv6.
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:9090")]
    pub metrics_addr: SocketAddr,
    /// Listen address for the external metrics API. Disabled if omitted.
    #[arg(long, value_name = "ADDRESS")]
    pub external_metrics_addr: Option<SocketAddr>,
    /// Name of the Service and the certificate Secret of the external metrics API.
    #[arg(long, value_name = "NAME", default_value = "myelin-external-metrics")]
    pub external_metrics_service: String,
    /// Acquire a Lease before reconciling, so that only one replica is active.
    #[arg(long, default_value_t = false)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub leader_elect: bool,
    /// DNS domain of the Kubernetes cluster.
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// Let OpenShift assign the user and group ids of server pods. Detected if omitted.
    #[arg(long)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub openshift: Option<bool>,
    /// Log level (error, warn, info, debug or trace), or a tracing filter.
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    pub log_level: String,
    /// Report NatsClusters whose monitoring port is closed to Prometheus, because the chart has a PodMonitor.
    #[arg(long)]
    pub pod_monitor: bool,
    /// The bcrypt cost of user passwords in server configurations, from 4 to 31. Each step doubles the CPU time
    /// of a login.
    #[arg(long = "bcrypt-cost", value_name = "COST", default_value_t = PASSWORD_COST_DEFAULT)]
    #[arg(value_parser = clap::value_parser!(u32).range(4..=31))]
    pub password_cost: u32,
    /// Reconcile Stream, Consumer, KeyValue, ObjectStore and Account resources.
    #[arg(long, default_value_t = true)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub jetstream_kinds: bool,
    /// Account for resources without connection settings. It must allow their namespace.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = account)]
    pub default_account: Option<(String, String)>,
    /// Comma-separated directories. A resource may name files in the subdirectory named after its namespace.
    #[arg(long, value_name = "PATHS", value_delimiter = ',', action = ArgAction::Set, value_parser = path)]
    pub credential_roots: Vec<PathBuf>,
    /// Deletion policy for resources that do not set one: Retain or Delete.
    #[arg(long, value_name = "POLICY", default_value = "Retain", value_parser = deletion_policy)]
    pub default_deletion_policy: DeletionPolicy,
    /// How often streams and consumers are checked for drift. At least 1s.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = interval)]
    pub sync_interval: Duration,
    /// Record the owning resource in the metadata of each stream and consumer.
    #[arg(long, default_value_t = true)]
    #[arg(action = ArgAction::Set, num_args = 0..=1, default_missing_value = "true")]
    pub owner_mark: bool,
    /// How long a deletion waits for unreachable servers. 0s waits forever.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = duration)]
    pub finalizer_timeout: Duration,
    /// Id of this Kubernetes cluster in owner metadata. Defaults to the UID of the kube-system namespace.
    #[arg(long, value_name = "ID", value_parser = cluster_id)]
    pub cluster_id: Option<String>,
    /// How long a state that normal operations pass through has to last for a warning.
    #[arg(skip = Duration::from_mins(2))]
    pub warning_delay: Duration,
    /// How long a problem that another resource can clear has to last for `Stalled`.
    #[arg(skip = Duration::from_mins(2))]
    pub stall_delay: Duration,
    /// The name of this pod, for the Lease and for events.
    #[arg(skip)]
    pub pod_name: String,
    /// The namespace of this pod and of the Lease.
    #[arg(skip)]
    pub pod_namespace: String,
    /// The UID of this pod, which owns the Lease.
    #[arg(skip)]
    pub pod_uid: Option<String>,
}

/// What the command line asks for.
#[derive(Clone, Debug)]
pub enum Command {
    /// Run the controllers.
    Run(Settings),
    /// Convert chart values.
    Convert {
        /// The values file; `None` for standard input.
        values: Option<PathBuf>,
        /// The name of the NatsCluster.
        name: String,
    },
    /// Check for resources with the operator's finalizers.
    Uninstall {
        /// The operator's settings.
        settings: Settings,
        /// Remove the finalizers instead of failing.
        release_finalizers: bool,
    },
}

impl Settings {
    /// Whether the object's controller class is that of this operator.
    #[must_use]
    pub fn manages(&self, object: &impl ResourceExt) -> bool {
        object.annotations().get(CONTROLLER_CLASS).map_or("", String::as_str) == self.controller_class
    }
}

fn account(text: &str) -> Result<(String, String), &'static str> {
    let (namespace, name) = text.split_once('/').ok_or("expected NAMESPACE/NAME")?;
    Ok((namespace.to_owned(), name.to_owned()))
}

fn path(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    text.trim().parse()
}

fn deletion_policy(text: &str) -> Result<DeletionPolicy, serde_json::Error> {
    serde_json::from_value(text.into())
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    Span(text.to_owned()).parse().map_err(|_| "expected a duration such as 30s or 5m")
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let interval = duration(text)?;
    if interval.as_secs() == 0 { Err("expected at least 1s") } else { Ok(interval) }
}

fn cluster_id(text: &str) -> Result<String, &'static str> {
    let is_valid = !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    is_valid.then(|| text.to_owned()).ok_or("expected letters, digits and dashes")
}

/// Parses the arguments that follow the program name.
///
/// # Errors
/// A usage error, or the text for `--help` or `--version`.
pub fn parse(
    arguments: impl IntoIterator<Item = String>,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Command, clap::Error> {
    let Arguments { task, release_finalizers, values, name, mut settings } =
        Arguments::try_parse_from(arguments)?;
    let namespaces = settings.watch_namespaces.iter().map(|name| name.trim().to_owned());
    settings.watch_namespaces = namespaces.filter(|name| !name.is_empty()).collect();
    settings.credential_roots.retain(|path| !path.as_os_str().is_empty());
    settings.pod_name = environment("POD_NAME").unwrap_or_else(|| "myelin-operator".to_owned());
    settings.pod_namespace = environment("POD_NAMESPACE").unwrap_or_else(|| "default".to_owned());
    settings.pod_uid = environment("POD_UID");
    Ok(match task {
        Some(Task::Uninstall) => Command::Uninstall { settings, release_finalizers },
        Some(Task::Convert) => Command::Convert { values, name },
        None => Command::Run(settings),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<Command, clap::Error> {
        parse(line.split_whitespace().map(str::to_owned), |name| {
            (name == "POD_NAME").then(|| "pod-1".to_owned())
        })
    }

    #[test]
    fn the_version_is_that_of_myelin() {
        let Err(text) = read("--version") else { panic!("--version was taken for a command") };
        assert_eq!(text.to_string().trim_end(), concat!("myelin-operator ", env!("CARGO_PKG_VERSION")));
    }

    #[test]
    fn options_come_in_both_forms() {
        let Ok(Command::Run(settings)) =
            read("--watch-namespaces=a,b --nats-image r/x:1 --leader-elect --metrics-addr 127.0.0.1:1")
        else {
            panic!("a run was asked for");
        };
        assert_eq!(settings.watch_namespaces, ["a", "b"]);
        assert_eq!(settings.nats_image, "r/x:1");
        assert!(settings.leader_elect);
        assert_eq!(settings.metrics_addr.port(), 1);
        assert_eq!(settings.pod_name, "pod-1");
        assert_eq!(settings.external_metrics_addr, None, "off unless it is asked for");
        let Ok(Command::Run(settings)) =
            read("--external-metrics-addr=0.0.0.0:6443 --external-metrics-service=m")
        else {
            panic!("a run was asked for");
        };
        assert_eq!(settings.external_metrics_addr.map(|address| address.port()), Some(6443));
        assert_eq!(settings.external_metrics_service, "m");
    }

    #[test]
    fn streams_are_looked_after_as_the_installer_says() {
        let Ok(Command::Run(settings)) = read(
            "--jetstream-kinds=false --owner-mark=false --default-account=nats/main --credential-roots=/a,/b \
             --default-deletion-policy=Delete --sync-interval=5s --finalizer-timeout=30m --cluster-id=prod-1",
        ) else {
            panic!("a run was asked for");
        };
        assert!(!settings.jetstream_kinds && !settings.owner_mark);
        assert_eq!(settings.default_account, Some(("nats".to_owned(), "main".to_owned())));
        assert_eq!(settings.credential_roots.len(), 2);
        assert_eq!(settings.default_deletion_policy, DeletionPolicy::Delete);
        assert_eq!(settings.sync_interval, Duration::from_secs(5));
        assert_eq!(settings.finalizer_timeout, Duration::from_secs(1800));
        assert_eq!(settings.cluster_id.as_deref(), Some("prod-1"));
        for wrong in [
            "--default-account=main",
            "--default-deletion-policy=Keep",
            "--sync-interval=1ms",
            "--finalizer-timeout=soon",
            "--cluster-id=a/b",
        ] {
            assert_eq!(read(wrong).unwrap_err().kind(), clap::error::ErrorKind::ValueValidation, "{wrong}");
        }
    }

    #[test]
    fn the_bcrypt_cost_has_a_default_and_bounds() {
        let cost = |line| match read(line) {
            Ok(Command::Run(settings)) => Some(settings.password_cost),
            _ => None,
        };
        let lines = ["", "--bcrypt-cost=4", "--bcrypt-cost=3", "--bcrypt-cost=32"];
        assert_eq!(lines.map(cost), [Some(11), Some(4), None, None]);
    }

    #[test]
    fn uninstall_takes_its_own_flag() {
        let Ok(Command::Uninstall { release_finalizers, .. }) = read("uninstall --release-finalizers=true")
        else {
            panic!("an uninstall was asked for");
        };
        assert!(release_finalizers);
    }

    #[test]
    fn mistakes_are_named() {
        for (line, part) in [
            ("--colour=red", "--colour"),
            ("--nats-image", "--nats-image"),
            ("run", "'run'"),
            ("--metrics-addr=x", "--metrics-addr"),
        ] {
            let error = read(line).unwrap_err();
            assert!(error.exit_code() != 0 && error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn the_last_occurrence_of_an_option_wins() {
        let Ok(Command::Run(settings)) =
            read("--log-level=info --watch-namespaces=a --log-level=debug --watch-namespaces=")
        else {
            panic!("expected the run command")
        };
        assert_eq!(settings.log_level, "debug");
        assert!(settings.watch_namespaces.is_empty());
    }
}
