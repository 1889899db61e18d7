//! Configuration and objects of sample clusters, held as files. `UPDATE=1` writes them again; a change of what
//! clusters are made of is then reviewed as a text diff.
//!
//! The pod template in them is what running clusters have: a change there restarts every server at the next upgrade
//! of the operator.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ::crd::NatsCluster;
use ::crd::nats_cluster::links::{GatewayRemote, LeafnodeRemote};
use ::crd::nats_cluster::sizes::sizes;
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use operator::cluster::config::render::{self, Inputs, Login, RouteLogin};
use operator::cluster::config::{auth, backup, check, jetstream};
use operator::cluster::links;
use operator::cluster::observed::remote::{Credentials, Gateway, Hub, Leafnode, Remotes};
use operator::cluster::tenancy::listing::Tenants;
use operator::cluster::tenancy::plan;
use operator::credentials::{Seeds, manager_user};
use operator::objects::identity::Identity;
use operator::objects::{files, network_policy, policies, services, stateful_set};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

fn folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/testdata")
}

fn compare(name: &str, text: &str) {
    let path = folder().join(name);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, text).unwrap();
        return;
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{} differs; UPDATE=1 writes it again", path.display());
}

/// The objects of one kind in a sample file.
fn objects<K: Resource<DynamicType = ()> + DeserializeOwned>(name: &str) -> Vec<K> {
    let text = std::fs::read_to_string(folder().join(format!("{name}.yaml"))).unwrap();
    let documents =
        serde_yaml::Deserializer::from_str(&text).map(|document| Value::deserialize(document).unwrap());
    let of_kind = documents.filter(|document| document["kind"] == *K::kind(&()));
    of_kind.map(|document| serde_json::from_value(document).unwrap()).collect()
}

/// The sample's NatsAccounts and NatsUsers, which must all be valid.
fn sources(name: &str, cluster: &NatsCluster) -> auth::Sources {
    let facts = plan::Facts {
        secrets: Default::default(),
        cluster: cluster.clone(),
        labels: BTreeMap::new(),
        seeds: Seeds { password: "password".to_owned(), salt: "salt".to_owned() },
        hasher: Arc::default(),
        now: Timestamp::UNIX_EPOCH,
    };
    let plan = plan::build(&facts, Tenants { accounts: objects(name), users: objects(name) });
    let accounts = plan.accounts.iter().map(|account| &account.failure);
    assert_eq!(accounts.chain(plan.users.iter().map(|user| &user.failure)).flatten().next(), None);
    auth::Sources {
        accounts: plan.blocks(),
        issuer: Some("https://kubernetes.default.svc".to_owned()),
        ..auth::Sources::default()
    }
}

fn sample(name: &str) -> (Identity, NatsCluster) {
    let mut cluster: NatsCluster = objects(name).remove(0);
    cluster.metadata.namespace = Some("prod".to_owned());
    cluster.metadata.uid = Some("uid-1".to_owned());
    (Identity::of(&cluster).unwrap(), cluster)
}

/// The remotes as if every reference had resolved.
fn links(cluster: &NatsCluster) -> links::render::Inputs {
    let password = || Credentials::Password("user".to_owned(), "p@ss".to_owned());
    let gateway = |remote: &GatewayRemote| Gateway {
        name: remote.name.clone(),
        urls: if remote.urls.is_empty() {
            vec!["tls://west-gateway.far.svc:7222".to_owned()]
        } else {
            remote.urls.clone()
        },
        credentials: remote.auth_secret_ref.as_ref().map(|_| password()),
        ..Gateway::default()
    };
    let leafnode = |remote: &LeafnodeRemote| {
        let file = remote.credentials_secret_ref.as_ref().map(|_| Credentials::File("creds".to_owned()));
        let hub = Hub {
            urls: remote.urls.clone(),
            credentials: file.or_else(|| remote.auth_secret_ref.as_ref().map(|_| password())),
            ca: remote.ca_secret_ref.as_ref().map(|_| "ca".to_owned()),
            certificate: remote
                .certificate_secret_name
                .as_ref()
                .map(|_| ("chain".to_owned(), "key".to_owned())),
        };
        Leafnode { spec: remote.clone(), hub: Ok(hub) }
    };
    let remotes = Remotes {
        gateways: cluster.gateway_remotes().map(gateway).collect(),
        leafnodes: cluster.spec.leafnode_remotes().iter().map(leafnode).collect(),
    };
    links::render::Inputs { remotes, gateway_login: Some(password()), gateway_ca: String::new() }
}

fn backup_section(cluster: &NatsCluster) -> backup::Section {
    let Some(settings) = &cluster.spec.backup else { return backup::Section::default() };
    let options = ["access_key_id_file", "secret_access_key_file", "key_file", "ca_file"];
    let files = options.map(|option| (option.to_owned(), format!("content of {option}"))).into();
    backup::Section { block: Some(backup::block(settings, &files).unwrap()), files }
}

fn check(name: &str) {
    let (identity, cluster) = sample(name);
    let users = cluster.spec.auth.accounts.iter().flat_map(|account| &account.users);
    let managers = auth::inline_accounts(&cluster).into_iter().map(manager_user);
    let passwords: BTreeMap<String, String> = users
        .map(|user| user.name.clone())
        .chain(managers)
        .map(|user| (user.clone(), format!("bcrypt of {user}")))
        .collect();
    let jetstream = cluster.jetstream().map(|settings| jetstream::Inputs {
        sizes: sizes(&cluster.spec, settings, None).unwrap(),
        key: Some("the \"key\"".to_owned()),
        cluster_id: (cluster.spec.replicas > 1).then(|| "00000000000000a1".to_owned()),
        rebalance_paused: None,
        locations: BTreeMap::new(),
        backup: backup_section(&cluster),
        previous_key: Some("the key before".to_owned()),
    });
    let tls = files::tls(&identity, &cluster);
    let routes = cluster
        .spec
        .routes
        .auth_secret_ref
        .as_ref()
        .map(|_| RouteLogin { user: "routes".to_owned(), password: "p@ss".to_owned() });
    let rendered = render::render(
        &identity,
        &cluster,
        &Inputs {
            servers: cluster.spec.replicas,
            cluster_domain: "cluster.local",
            operator: &Login {
                user: "myelin-operator".to_owned(),
                hash: "bcrypt of the operator".to_owned(),
            },
            passwords: &passwords,
            auth: &sources(name, &cluster),
            routes: routes.as_ref(),
            tls: &tls,
            certificates_hash: "c",
            jetstream: jetstream.as_ref(),
            links: &links(&cluster),
        },
    )
    .unwrap();
    check::load(&rendered.text).unwrap();
    compare(&format!("{name}.conf"), &rendered.text);
    check_objects(name, &tls);
}

fn check_objects(name: &str, tls: &[files::TlsFiles]) {
    let (identity, cluster) = sample(name);
    let image = cluster.spec.image.as_ref().and_then(|image| image.reference());
    let inputs = stateful_set::Inputs {
        replicas: cluster.spec.replicas,
        image: image.as_deref().unwrap_or("myelin/broker:test"),
        restart_hash: "r",
        tls,
        claim_size: None,
        openshift: false,
    };
    let mut text = String::new();
    document(&mut text, &stateful_set::build(&identity, &cluster, &inputs));
    document(&mut text, &services::headless(&identity, &cluster));
    document(&mut text, &services::client(&identity, &cluster));
    document(&mut text, &services::service_account(&identity, &cluster));
    document(&mut text, &policies::disruption_budget(&identity, &cluster, 1));
    for service in services::external(&identity, &cluster, cluster.spec.replicas)
        .into_iter()
        .chain(services::listeners(&identity, &cluster))
    {
        document(&mut text, &service);
    }
    document(&mut text, &network_policy::build(&identity, &cluster, "myelin-system"));
    compare(&format!("{name}.objects.yaml"), &text);
}

fn document(text: &mut String, object: &impl Serialize) {
    text.push_str("---\n");
    text.push_str(&serde_yaml::to_string(object).unwrap());
}

#[test]
fn a_small_cluster() {
    check("small");
}

#[test]
fn a_cluster_that_sets_everything() {
    check("everything");
}

#[test]
fn a_backup_and_the_console() {
    check("backup");
}

#[test]
fn an_open_cluster() {
    check("open");
}

#[test]
fn a_server_with_streams() {
    check("streams");
}

#[test]
fn a_server_with_streams_and_all_their_settings() {
    check("streams-everything");
}

#[test]
fn accounts_users_and_a_callout() {
    check("tenants");
}

#[test]
fn an_exposed_cluster_without_inline_accounts() {
    check("external");
}

#[test]
fn gateways_leafnodes_and_mqtt() {
    check("links");
}

#[test]
fn openshift_assigns_the_ids_of_server_pods() {
    let (identity, cluster) = sample("streams");
    let inputs = stateful_set::Inputs {
        replicas: 1,
        image: "i",
        restart_hash: "r",
        tls: &[],
        claim_size: None,
        openshift: true,
    };
    let pod = stateful_set::build(&identity, &cluster, &inputs).spec.template.spec.unwrap();
    let context = pod.security_context.unwrap();
    assert_eq!((context.run_as_user, context.run_as_group, context.fs_group), (None, None, None));
    assert_eq!(context.run_as_non_root, Some(true));
}
