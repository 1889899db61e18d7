//! External programs. A test fails if one is missing, except for Helm 3.

use std::path::PathBuf;

/// The oldest Kubernetes that the charts support. Helm's default for `helm template` depends on its build.
pub(crate) const KUBERNETES: &str = "1.29.0";

/// nats-server.
pub(crate) fn reference() -> PathBuf {
    find("MYELIN_REFERENCE", "nats-server")
}

/// The command-line client.
pub(crate) fn nats() -> PathBuf {
    find("MYELIN_NATS", "nats")
}

/// Helm 4, whose `--wait` follows the status of custom resources.
pub(crate) fn helm() -> PathBuf {
    find("MYELIN_HELM", "helm")
}

/// Helm 3, with which the chart also has to work.
pub(crate) fn helm3() -> Option<PathBuf> {
    let path = std::env::var_os("MYELIN_HELM3").map(PathBuf::from);
    if path.is_none() {
        testkit::skip("MYELIN_HELM3 does not name Helm 3; `make test-system` installs it");
    }
    path
}

/// kubectl, which is installed next to the local Kubernetes.
pub(crate) fn kubectl() -> PathBuf {
    let beside = || Some(PathBuf::from(std::env::var_os("MYELIN_KUBENODE")?).with_file_name("kubectl"));
    std::env::var_os("MYELIN_KUBECTL").map(PathBuf::from).or_else(beside).expect("MYELIN_KUBENODE is set")
}

/// A program that is named by a variable, or in the directory `MYELIN_TOOLS`.
fn find(variable: &str, name: &str) -> PathBuf {
    let named = std::env::var_os(variable).map(PathBuf::from);
    let beside = || std::env::var_os("MYELIN_TOOLS").map(|tools| PathBuf::from(tools).join(name));
    let Some(path) = named.or_else(beside) else {
        panic!(
            "{name} is not known: `make test-system` names it; by hand, set MYELIN_TOOLS=$(testing/tools/build.sh)"
        );
    };
    assert!(path.is_file(), "{}: no such file", path.display());
    path
}
