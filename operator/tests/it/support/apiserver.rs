//! The API server that all tests share, and private ones for tests that stop or fill theirs.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use ::crd::FIELD_MANAGER;
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, RoleRef, Subject};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::client::{Body, ClientBuilder};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config, ResourceExt};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::OnceCell;

use super::gate::Gate;
use super::until;

/// The operator's user. It has only the operator's RBAC rules, so a missing rule fails a test.
const OPERATOR: &str = "system:serviceaccount:myelin-system:operator";
/// Controllers that clusters need.
const CONTROLLERS: &str = "statefulset,garbage-collector-controller,disruption,namespace-controller,horizontal-pod-autoscaler-controller,clusterrole-aggregation-controller,persistentvolumeclaim-protection-controller";

static SERVER: OnceLock<Apiserver> = OnceLock::new();

/// An API server with its etcd and controllers.
pub(crate) struct Apiserver {
    kubeconfig: Kubeconfig,
    // The server ends when its standard input does, with the test binary at the latest.
    process: Child,
    folder: TempDir,
    /// Set once the CRDs and the operator's role exist. Applying them is far more work than most tests are.
    prepared: OnceCell<()>,
}

impl Apiserver {
    /// A server without data.
    pub(crate) async fn start() -> Self {
        tokio::task::spawn_blocking(start).await.unwrap()
    }

    /// Kills the API server and the controllers, and stops etcd, which keeps every confirmed write.
    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Restarts the server with its data, certificates and ports.
    pub(crate) async fn restart(&mut self) {
        let folder = self.folder.path().to_owned();
        let (process, _) = tokio::task::spawn_blocking(move || run(&folder, &["-keep"])).await.unwrap();
        self.process = process;
    }

    /// Compacts etcd, so that watches from older revisions expire.
    pub(crate) async fn compact(&self, revision: &str) {
        let ports = std::fs::read_to_string(self.folder.path().join("ports")).unwrap();
        let etcd: u16 = ports.split(' ').nth(1).unwrap().parse().unwrap();
        let body = format!(r#"{{"revision":"{revision}","physical":true}}"#);
        let request = format!(
            "POST /v3/kv/compaction HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut socket = TcpStream::connect(("127.0.0.1", etcd)).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }

    async fn config(&self) -> Config {
        testkit::Timeout::limit_this_test();
        let options = KubeConfigOptions::default();
        Config::from_custom_kubeconfig(self.kubeconfig.clone(), &options).await.unwrap()
    }

    /// An admin client, without installing anything.
    pub(crate) async fn bare(&self) -> Client {
        Client::try_from(self.config().await).unwrap()
    }

    /// An admin kubeconfig for another process.
    pub(crate) fn kubeconfig(&self) -> String {
        serde_yaml::to_string(&self.kubeconfig).unwrap()
    }

    /// An admin client, with the CRDs and the operator's role installed.
    pub(crate) async fn admin(&self) -> Client {
        let client = self.bare().await;
        self.prepared.get_or_init(|| prepare(&client)).await;
        client
    }

    async fn operator_config(&self) -> Config {
        let mut config = self.config().await;
        config.auth_info.impersonate = Some(OPERATOR.to_owned());
        config.auth_info.impersonate_groups = Some(groups());
        config
    }

    /// A client with the rights of the operator.
    pub(crate) async fn operator(&self) -> Client {
        Client::try_from(self.operator_config().await).unwrap()
    }

    /// A client with the rights of the operator that reaches the API server through a gate.
    pub(crate) async fn operator_behind_a_gate(&self) -> (Client, Gate) {
        let mut config = self.operator_config().await;
        let gate = Gate::before(config.cluster_url.port_u16().unwrap()).await;
        config.cluster_url = format!("https://127.0.0.1:{}", gate.port).parse().unwrap();
        (Client::try_from(config).unwrap(), gate)
    }

    /// A kubeconfig with the operator's rights, for another process.
    pub(crate) fn operator_kubeconfig(&self) -> String {
        let mut kubeconfig = self.kubeconfig.clone();
        for user in &mut kubeconfig.auth_infos {
            let info = user.auth_info.as_mut().unwrap();
            info.impersonate = Some(OPERATOR.to_owned());
            info.impersonate_groups = Some(groups());
        }
        serde_yaml::to_string(&kubeconfig).unwrap()
    }
}

/// Runs the program on a folder until it says where its kubeconfig is.
fn run(folder: &Path, more: &[&str]) -> (Child, String) {
    let Some(program) = std::env::var_os("MYELIN_KUBENODE") else {
        panic!(
            "MYELIN_KUBENODE is not set: these tests need a real API server. `make test-system` sets it; by hand, \
             MYELIN_KUBENODE=$(testing/kubernetes/build.sh)/kubenode cargo test --test controllers"
        );
    };
    let mut process = Command::new(&program)
        .args(["apiserver", "-watch-stdin", "-controllers", CONTROLLERS, "-dir"])
        .arg(folder)
        .args(more)
        // Trades memory for the CPU time of Go's garbage collector. etcd's writes still survive a killed process.
        .envs([("GOGC", "400"), ("GOMEMLIMIT", "1GiB"), ("ETCD_UNSAFE_NO_FSYNC", "true")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("MYELIN_KUBENODE={}: {error}", program.display()));
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    (process, line.trim().to_owned())
}

fn start() -> Apiserver {
    let folder = TempDir::new().unwrap();
    let (process, said) = run(folder.path(), &[]);
    let kubeconfig =
        Kubeconfig::read_from(&said).unwrap_or_else(|error| panic!("the API server says {said:?}: {error}"));
    Apiserver { kubeconfig, process, folder, prepared: OnceCell::new() }
}

/// The server that tests share.
async fn shared() -> &'static Apiserver {
    match SERVER.get() {
        Some(server) => server,
        None => tokio::task::spawn_blocking(|| SERVER.get_or_init(start)).await.unwrap(),
    }
}

/// A client for the shared server that may do everything.
pub(crate) async fn admin() -> Client {
    shared().await.admin().await
}

/// An admin client that returns a 429, which the default one retries for many minutes.
pub(crate) async fn admin_without_retries() -> Client {
    let mut config = shared().await.config().await;
    config.default_retry = false;
    Client::try_from(config).unwrap()
}

/// Installs the CRDs and the operator's role.
async fn prepare(client: &Client) {
    let parameters = PatchParams::apply(FIELD_MANAGER).force();
    let definitions: Api<CustomResourceDefinition> = Api::all(client.clone());
    let own = ::crd::definitions();
    let all: Vec<_> = ::crd::jetstream::definitions().into_iter().chain(own).collect();
    for definition in &all {
        definitions.patch(&definition.name_any(), &parameters, &Patch::Apply(definition)).await.unwrap();
    }
    grant(client, &parameters).await;
    for spec in all.iter().map(|definition| &definition.spec) {
        let path = format!("/apis/{}/{}/{}", spec.group, spec.versions[0].name, spec.names.plural);
        let list = || hyper::Request::get(&path).body(Vec::new()).unwrap();
        until(&path, async || client.request_text(list()).await.ok()).await;
    }
}

async fn grant(client: &Client, parameters: &PatchParams) {
    let metadata = || ObjectMeta { name: Some("operator".to_owned()), ..ObjectMeta::default() };
    let rules = [::crd::rbac::WATCHED, ::crd::rbac::CLUSTER_WIDE, ::crd::rbac::OWN_NAMESPACE].concat();
    let role = ClusterRole {
        metadata: metadata(),
        rules: Some(::crd::rbac::rules(&rules)),
        ..ClusterRole::default()
    };
    let binding = ClusterRoleBinding {
        metadata: metadata(),
        role_ref: RoleRef {
            api_group: Some("rbac.authorization.k8s.io".to_owned()),
            kind: "ClusterRole".to_owned(),
            name: "operator".to_owned(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name: "operator".to_owned(),
            namespace: Some("myelin-system".to_owned()),
            ..Subject::default()
        }]),
    };
    let roles: Api<ClusterRole> = Api::all(client.clone());
    roles.patch("operator", parameters, &Patch::Apply(&role)).await.unwrap();
    let bindings: Api<ClusterRoleBinding> = Api::all(client.clone());
    bindings.patch("operator", parameters, &Patch::Apply(&binding)).await.unwrap();
}

/// A client for the shared server with the rights of the operator.
pub(crate) async fn operator() -> Client {
    shared().await.operator().await
}

/// The configuration of that client.
pub(crate) async fn operator_config() -> Config {
    shared().await.operator_config().await
}

/// The operator's client through a gate.
pub(crate) async fn operator_behind_a_gate() -> (Client, Gate) {
    shared().await.operator_behind_a_gate().await
}

/// A client for the shared server with the operator's rights, and a count of its requests other than watches.
pub(crate) async fn operator_that_counts() -> (Client, Arc<Requests>) {
    let requests = Arc::new(Requests::default());
    let counter = Arc::clone(&requests);
    let client = operator_that_shows(move |request| {
        let uri = request.uri();
        if !uri.query().is_some_and(|query| query.contains("watch=true")) {
            counter.all.fetch_add(1, Ordering::Relaxed);
        }
        if request.method() == hyper::Method::PATCH && uri.path().ends_with("/status") {
            counter.statuses.fetch_add(1, Ordering::Relaxed);
        }
    });
    (client.await, requests)
}

/// A client for the shared server with the rights of the operator, which shows each request to `inspect`.
pub(crate) async fn operator_that_shows(
    inspect: impl Fn(&hyper::Request<Body>) + Clone + Send + 'static,
) -> Client {
    let layer = tower::util::MapRequestLayer::new(move |request: hyper::Request<Body>| {
        inspect(&request);
        request
    });
    let config = shared().await.operator_config().await;
    ClientBuilder::try_from(config).unwrap().with_layer(&layer).build()
}

/// What an operator asked of the API server so far.
#[derive(Default)]
pub(crate) struct Requests {
    all: AtomicUsize,
    statuses: AtomicUsize,
}

impl Requests {
    /// All requests, watches aside.
    pub(crate) fn all(&self) -> usize {
        self.all.load(Ordering::Relaxed)
    }

    /// Those of them that wrote a status.
    pub(crate) fn statuses(&self) -> usize {
        self.statuses.load(Ordering::Relaxed)
    }
}

/// The client configuration of a named user, or else of the admin.
pub(crate) async fn config_of(user: Option<&str>) -> Config {
    let mut config = shared().await.config().await;
    config.auth_info.impersonate = user.map(str::to_owned);
    config
}

/// An admin kubeconfig for the shared server. A client must have been created first.
pub(crate) fn kubeconfig() -> String {
    SERVER.get().unwrap().kubeconfig()
}

/// The client certificate and key of an API server component. A client must have been created first.
pub(crate) fn identity(name: &str) -> (String, String) {
    let folder = SERVER.get().unwrap().folder.path().join("pki");
    let read = |ending| std::fs::read_to_string(folder.join(format!("{name}.{ending}"))).unwrap();
    (read("crt"), read("key"))
}

fn groups() -> Vec<String> {
    ["system:serviceaccounts", "system:authenticated"].map(str::to_owned).to_vec()
}
