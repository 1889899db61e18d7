//! Stands in for scheduler and kubelet in one namespace: binds pods, writes their files, runs a real server for each,
//! tells the API server how it is, and stops it when the pod is deleted.
//!
//! Every pod gets a loopback address of its own, so that all servers can use the ports of their spec.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{Binding, KeyToPath, ObjectReference, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use serde_json::json;
use tempfile::TempDir;
pub(crate) use testkit::broker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

use super::Backoff;

/// Last parts of loopback addresses given out.
static ADDRESSES: AtomicU32 = AtomicU32::new(1);

/// Images whose name starts with this cannot be pulled, and PVCs of this storage class never bind.
pub(crate) const BROKEN: &str = "broken";

/// While a pod has this annotation, its mounted files are not refreshed.
pub(crate) const STALE_FILES: &str = "test.myelin.dev/stale-files";
/// Followed by a pod's name, an annotation with a JSON list: the program and arguments that start its server.
pub(crate) const WRAPPER: &str = "test.myelin.dev/wrapper-";

/// A pod with this annotation crash-loops if its server exits at start. Without it, that fails the test.
pub(crate) const MAY_CRASH: &str = "test.myelin.dev/may-crash";

/// Followed by a pod's name, an annotation with the pod's node. By default each pod has its own.
pub(crate) const NODE: &str = "test.myelin.dev/node-";
/// The pod of a PVC with this annotation is not scheduled.
pub(crate) const UNREACHABLE: &str = "test.myelin.dev/unreachable";
/// On a new PVC: the UID of the deleted PVC whose volume it gets.
pub(crate) const VOLUME_OF: &str = "test.myelin.dev/volume-of";

struct Running {
    uid: String,
    ip: String,
    folder: TempDir,
    process: Option<Child>,
    ready: bool,
    /// Whether the server has exited. It starts again when its files are refreshed.
    has_crashed: bool,
    /// Resource version of the pod at which the files were last written.
    written_at: Option<String>,
}

/// A node for one namespace.
pub(crate) struct Kubelet {
    client: Client,
    namespace: String,
    running: HashMap<String, Running>,
    /// The UID and the directory of each bound PVC, by name.
    volumes: HashMap<String, (Option<String>, TempDir)>,
    /// The directories of deleted PVCs, by their UID.
    released: HashMap<Option<String>, TempDir>,
    /// Addresses of pods that routes lead to. There is no DNS, so these pods keep their address.
    routed: HashMap<String, String>,
    broker: PathBuf,
}

impl Kubelet {
    /// Runs until the task is dropped; the servers die with it.
    pub(crate) fn start(client: Client, namespace: &str) -> tokio::task::JoinHandle<()> {
        let mut kubelet = Self {
            client,
            namespace: namespace.to_owned(),
            running: HashMap::new(),
            volumes: HashMap::new(),
            released: HashMap::new(),
            routed: HashMap::new(),
            broker: broker(),
        };
        tokio::spawn(async move {
            // Listing at every tick would keep the API server busy, so an idle node waits for a change.
            let pods = watcher(kubelet.pods(), watcher::Config::default()).default_backoff();
            let claims = watcher(kubelet.claims(), watcher::Config::default()).default_backoff();
            let mut changes = stream::select(pods.map(drop), claims.map(drop)).ready_chunks(1000).boxed();
            let mut ticks = Backoff::new();
            loop {
                ticks.tick().await;
                if kubelet.sync().await && kubelet.running.values().all(|running| running.ready) {
                    changes.next().await;
                    ticks = Backoff::new();
                }
            }
        })
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    fn claims(&self) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// Returns false if a request failed.
    async fn sync(&mut self) -> bool {
        let claims = self.sync_claims().await;
        let mut is_done = claims.inspect_err(|error| tracing::debug!(%error, "cannot sync PVCs")).is_ok();
        let Ok(list) = self.pods().list(&ListParams::default()).await else {
            return false;
        };
        let uids: BTreeSet<String> = list.items.iter().filter_map(ResourceExt::uid).collect();
        self.running.retain(|_, running| uids.contains(&running.uid));
        for pod in list.items {
            let name = pod.name_any();
            // Requests fail while a test deletes its namespace. The next sync retries.
            if let Err(error) = self.sync_pod(&name, &pod).await {
                tracing::debug!(name, %error, "the stand-in kubelet goes on");
                is_done = false;
            }
        }
        is_done
    }

    /// Gives each PVC a directory and expands volumes, as a provisioner does.
    async fn sync_claims(&mut self) -> kube::Result<()> {
        let claims = self.claims();
        let list = claims.list(&ListParams::default()).await?.items;
        let deleted = self.volumes.extract_if(|_, (uid, _)| list.iter().all(|claim| claim.uid() != *uid));
        self.released.extend(deleted.map(|(_, volume)| volume));
        for claim in list {
            if claim.spec.as_ref().unwrap().storage_class_name.as_deref() == Some(BROKEN) {
                continue;
            }
            self.volumes.entry(claim.name_any()).or_insert_with(|| {
                let earlier = self.released.remove(&claim.annotations().get(VOLUME_OF).cloned());
                (claim.uid(), earlier.unwrap_or_else(|| TempDir::new().unwrap()))
            });
            bind_claim(&claims, &claim).await?;
        }
        Ok(())
    }

    async fn sync_pod(&mut self, name: &str, pod: &Pod) -> kube::Result<()> {
        if pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
            return if self.has_volumes(pod).await? { self.bind(name, pod).await } else { Ok(()) };
        }
        if pod.metadata.deletion_timestamp.is_some() {
            return self.stop(name, pod).await;
        }
        let image = pod.spec.as_ref().and_then(|spec| spec.containers[0].image.clone()).unwrap_or_default();
        if image.starts_with(BROKEN) {
            return self.report_failure(name, pod, "ErrImagePull", "there is no such image").await;
        }
        if !self.running.contains_key(name) {
            let ip = self.routed.get(name).cloned().unwrap_or_else(new_address);
            let running = Running {
                uid: pod.uid().unwrap_or_default(),
                ip,
                folder: TempDir::new().unwrap(),
                process: None,
                ready: false,
                has_crashed: false,
                written_at: None,
            };
            self.running.insert(name.to_owned(), running);
        }
        self.write_files(name, pod).await?;
        self.run(name, pod);
        self.report(name, pod).await
    }

    /// The scheduler waits until every PVC of a pod is bound and not terminating.
    async fn has_volumes(&self, pod: &Pod) -> kube::Result<bool> {
        let claims = self.claims();
        for volume in pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default() {
            let Some(source) = &volume.persistent_volume_claim else { continue };
            let claim = claims.get(&source.claim_name).await?;
            let is_bound = self.volumes.get(&source.claim_name).is_some_and(|(uid, _)| claim.uid() == *uid);
            if claim.annotations().contains_key(UNREACHABLE) {
                let refusal = json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable" });
                self.patch_status(&pod.name_any(), &json!({ "status": { "conditions": [refusal] } })).await?;
                return Ok(false);
            }
            if !is_bound || claim.metadata.deletion_timestamp.is_some() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn bind(&self, name: &str, pod: &Pod) -> kube::Result<()> {
        let node = pod.annotations().get(&format!("{NODE}{name}")).cloned();
        let binding = Binding {
            metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
            target: ObjectReference {
                kind: Some("Node".to_owned()),
                name: node.or_else(|| Some(format!("{}-node-of-{name}", self.namespace))),
                ..ObjectReference::default()
            },
        };
        // The answer is a status and not a binding, so only the request counts.
        let _: kube::Result<serde_json::Value> =
            self.pods().create_subresource("binding", name, &PostParams::default(), &binding).await;
        Ok(())
    }

    /// Ends the server by SIGTERM, waits for it, and lets the pod go.
    async fn stop(&mut self, name: &str, pod: &Pod) -> kube::Result<()> {
        if let Some(mut running) = self.running.remove(name)
            && let Some(process) = &mut running.process
        {
            if let Some(id) = process.id() {
                let _ = Command::new("kill").arg(id.to_string()).status().await;
            }
            let _ = tokio::time::timeout(std::time::Duration::from_secs(20), process.wait()).await;
        }
        let parameters = DeleteParams {
            grace_period_seconds: Some(0),
            preconditions: Some(kube::api::Preconditions { uid: pod.uid(), resource_version: None }),
            ..DeleteParams::default()
        };
        self.pods().delete(name, &parameters).await.map(|_| ())
    }

    /// Writes what the projected volume holds, again whenever the pod object changes: as a kubelet does.
    async fn write_files(&mut self, name: &str, pod: &Pod) -> kube::Result<()> {
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        let addresses: HashMap<_, _> =
            self.running.iter().map(|(name, pod)| (name.clone(), pod.ip.clone())).collect();
        let Some(running) = self.running.get_mut(name) else {
            return Ok(());
        };
        let seen = pod.metadata.annotations.as_ref().map(|annotations| format!("{annotations:?}"));
        if running.written_at.is_some()
            && (running.written_at == seen || pod.annotations().contains_key(STALE_FILES))
        {
            return Ok(());
        }
        let folder = running.folder.path();
        let volumes = || pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let claim = volumes().find_map(|volume| volume.persistent_volume_claim.as_ref());
        let data = match claim.and_then(|claim| self.volumes.get(&claim.claim_name)) {
            Some((_, volume)) => volume.path().to_owned(),
            None => folder.join("data"),
        };
        let mut files = Vec::new();
        for source in
            volumes().filter_map(|volume| volume.projected.as_ref()).flat_map(|p| p.sources.iter().flatten())
        {
            for item in source.downward_api.iter().flat_map(|api| api.items.iter().flatten()) {
                let key = item.field_ref.as_ref().unwrap().field_path.split('\'').nth(1).unwrap();
                files.push((
                    folder.join(&item.path),
                    pod.annotations().get(key).cloned().unwrap_or_default().into_bytes(),
                ));
            }
            let Some(projection) = &source.secret else { continue };
            let secret = secrets.get(&projection.name).await?;
            let keys = secret.data.iter().flat_map(BTreeMap::keys);
            let all = || {
                keys.map(|key| KeyToPath { key: key.clone(), path: key.clone(), ..KeyToPath::default() })
                    .collect()
            };
            for item in projection.items.clone().unwrap_or_else(all) {
                let content = &secret.data.as_ref().and_then(|data| data.get(&item.key)).unwrap().0;
                let path = folder.join(&item.path);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                let content = match item.path.as_str() {
                    "nats.conf" => {
                        let mut address = |pod: &str| {
                            let address = || addresses.get(pod).cloned().unwrap_or_else(new_address);
                            self.routed.entry(pod.to_owned()).or_insert_with(address).clone()
                        };
                        let text = resolve_links(std::str::from_utf8(content).unwrap(), &mut address);
                        let text = resolve_routes(&text, address);
                        localised(&text, folder, &data, &running.ip).into_bytes()
                    }
                    _ => content.clone(),
                };
                files.push((path, content));
            }
        }
        // A kubelet swaps the whole volume, so a server that reloads never reads half a file.
        for (path, content) in files {
            std::fs::write(folder.join("next"), content).unwrap();
            std::fs::rename(folder.join("next"), path).unwrap();
        }
        running.written_at = seen;
        running.has_crashed = false;
        Ok(())
    }

    fn run(&mut self, name: &str, pod: &Pod) {
        let Some(running) = self.running.get_mut(name).filter(|it| it.process.is_none() && !it.has_crashed)
        else {
            return;
        };
        let folder = running.folder.path();
        let arguments =
            pod.spec.iter().flat_map(|spec| spec.containers[0].args.iter().flatten()).map(|argument| {
                argument.replace("/etc/nats", &folder.display().to_string()).replace("$(POD_NAME)", name)
            });
        let log = std::fs::File::create(folder.join("log")).unwrap();
        let wrapper = pod.annotations().get(&format!("{WRAPPER}{name}"));
        let mut command: Vec<PathBuf> =
            wrapper.map(|it| serde_json::from_str(it).unwrap()).unwrap_or_default();
        command.push(self.broker.clone());
        let process = Command::new(&command[0])
            .args(&command[1..])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        running.process = Some(process);
    }

    async fn report(&mut self, name: &str, pod: &Pod) -> kube::Result<()> {
        let Some(running) = self.running.get_mut(name) else {
            return Ok(());
        };
        if running.ready {
            return Ok(());
        }
        if let Some(process) = &mut running.process
            && let Ok(Some(status)) = process.try_wait()
        {
            let log = std::fs::read_to_string(running.folder.path().join("log")).unwrap_or_default();
            assert!(
                pod.annotations().contains_key(MAY_CRASH),
                "the server of {name} ended with {status}: {log}"
            );
            (running.process, running.has_crashed) = (None, true);
        }
        if running.has_crashed {
            return self.report_failure(name, pod, "CrashLoopBackOff", "the server keeps exiting").await;
        }
        let port = pod
            .spec
            .iter()
            .flat_map(|spec| spec.containers[0].ports.iter().flatten())
            .find(|port| port.name.as_deref() == Some("monitor"))
            .map_or(8222, |port| port.container_port);
        let address = format!("{}:{port}", running.ip);
        running.ready = answers(&address, &readiness(pod)).await.is_some_and(|ready| ready);
        // Every status change wakes the operator.
        if !running.ready && pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()) {
            return Ok(());
        }
        let (ready, ip, image) =
            (running.ready, running.ip.clone(), pod.spec.as_ref().unwrap().containers[0].image.clone());
        let status = json!({ "status": {
            "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }], "startTime": Timestamp::now().to_string(),
            "conditions": [condition("Ready", ready), condition("ContainersReady", ready)],
            "containerStatuses": [{ "name": "nats", "image": image, "imageID": "", "ready": ready, "restartCount": 0,
                                    "state": { "running": {} } }],
        }});
        self.patch_status(name, &status).await
    }

    async fn report_failure(&self, name: &str, pod: &Pod, reason: &str, message: &str) -> kube::Result<()> {
        if json!(pod.status)["containerStatuses"][0]["state"]["waiting"]["reason"] == reason {
            return Ok(());
        }
        let image = &pod.spec.as_ref().unwrap().containers[0].image;
        let status = json!({ "status": {
            "phase": "Pending",
            "conditions": [condition("Ready", false)],
            "containerStatuses": [{ "name": "nats", "image": image, "imageID": "", "ready": false, "restartCount": 0,
                                    "state": { "waiting": { "reason": reason, "message": message } } }],
        }});
        self.patch_status(name, &status).await
    }

    async fn patch_status(&self, name: &str, status: &serde_json::Value) -> kube::Result<()> {
        self.pods().patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.map(|_| ())
    }
}

/// Binds a claim, and lets its volume have the size that it asks for.
pub(crate) async fn bind_claim(
    claims: &Api<PersistentVolumeClaim>,
    claim: &PersistentVolumeClaim,
) -> kube::Result<()> {
    let name = claim.name_any();
    let spec = claim.spec.as_ref().unwrap();
    let requested = &spec.resources.as_ref().unwrap().requests.as_ref().unwrap()["storage"];
    let status = claim.status.as_ref();
    let capacity = status.and_then(|status| status.capacity.as_ref()).map(|capacity| &capacity["storage"]);
    if capacity == Some(requested) {
        return Ok(());
    }
    let parameters = PatchParams::default();
    if spec.volume_name.is_none() {
        let volume = json!({ "spec": { "volumeName": format!("pvc-{}", claim.uid().unwrap()) } });
        claims.patch(&name, &parameters, &Patch::Merge(&volume)).await?;
    }
    let status = json!({ "status": { "phase": "Bound", "accessModes": spec.access_modes, "capacity": { "storage": requested } } });
    claims.patch_status(&name, &parameters, &Patch::Merge(&status)).await.map(|_| ())
}

/// What the readiness probe of a pod asks for.
fn readiness(pod: &Pod) -> String {
    let container = pod.spec.as_ref().map(|spec| &spec.containers[0]);
    let probe = container.and_then(|container| container.readiness_probe.as_ref());
    let path = probe.and_then(|probe| probe.http_get.as_ref()).and_then(|get| get.path.clone());
    path.unwrap_or_else(|| "/".to_owned())
}

/// Whether a GET returns 200; `None` if the connection fails.
async fn answers(address: &str, path: &str) -> Option<bool> {
    let mut stream = tokio::net::TcpStream::connect(address).await.ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.ok()?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.ok()?;
    Some(answer.starts_with(b"HTTP/1.1 200"))
}

fn condition(type_: &str, holds: bool) -> serde_json::Value {
    json!({ "type": type_, "status": if holds { "True" } else { "False" }, "lastTransitionTime": Timestamp::now().to_string() })
}

/// The configuration as it works outside a pod: in another folder and on one address.
fn localised(text: &str, folder: &Path, data: &Path, ip: &str) -> String {
    let folder = folder.display().to_string();
    let text = text.replace("/etc/nats", &folder).replace("/var/run/nats", &folder);
    let text = text.replace("\"/data\"", &format!("{:?}", data.display().to_string()));
    let text = text.replace("\"/data/jwt\"", &format!("{:?}", data.join("jwt").display().to_string()));
    // Pods share this machine's 127.0.0.1, so the console listens on the pod's own loopback address.
    let mut text = text.replace("  host: \"127.0.0.1\"\n", "");
    let has_listener =
        text.contains("\nleafnodes: {\n  advertise") || text.contains("\nleafnodes: {\n  no_advertise");
    for block in ["websocket", "gateway", "mqtt"].into_iter().chain(has_listener.then_some("leafnodes")) {
        text = text.replacen(&format!("\n{block}: {{\n"), &format!("\n{block}: {{\n  host: \"{ip}\"\n"), 1);
    }
    let text = text.replacen("cluster: {\n", &format!("cluster: {{\n  host: \"{ip}\"\n"), 1);
    format!("host: \"{ip}\"\n{text}")
}

/// A loopback address that no other pod has.
pub(crate) fn new_address() -> String {
    let number = ADDRESSES.fetch_add(1, Ordering::SeqCst);
    format!("127.{}.{}.{}", 77 + number / 250 % 100, std::process::id() % 250, number % 250 + 1)
}

/// Replaces the pod host names in the routes of a JetStream cluster by addresses. The route certificates are not
/// valid for addresses, so route TLS is dropped; the end-to-end tests cover it.
fn resolve_routes(text: &str, mut address: impl FnMut(&str) -> String) -> String {
    if !text.contains("\njetstream: {") {
        return text.to_owned();
    }
    let mut text = text.to_owned();
    while let Some(at) = text.find("-headless.") {
        let host = text[..at].rfind(['/', '@']).unwrap() + 1..at + text[at..].find(':').unwrap();
        let ip = address(text[host.clone()].split('.').next().unwrap());
        text.replace_range(host, &ip);
    }
    drop_tls(&mut text, "/tls/routes/");
    text
}

/// Replaces the host names of gateway and leafnode Services by the address of the cluster's first pod, and drops
/// their TLS for the same reason.
fn resolve_links(text: &str, mut address: impl FnMut(&str) -> String) -> String {
    let mut text = text.to_owned();
    for listener in ["gateway", "leafnodes"] {
        while let Some(at) = text.find(&format!("-{listener}.test-")) {
            let start = text[..at].rfind(['/', '@', '"']).unwrap() + 1;
            let ip = address(&format!("{}-0", &text[start..at]));
            text.replace_range(start..at + text[at..].find(':').unwrap(), &ip);
        }
        drop_tls(&mut text, &format!("/tls/{listener}/"));
    }
    drop_tls(&mut text, ".ca.crt");
    text.replace("\"tls://", "\"nats://")
}

/// Removes the `tls` blocks that name such a file.
fn drop_tls(text: &mut String, file: &str) {
    while let Some(at) = text.find(file) {
        text.replace_range(text[..at].rfind("tls: {").unwrap()..=at + text[at..].find('}').unwrap(), "");
    }
}
