//! Tests of the plan: grants, conflicts, limits and the isolation of failures.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::Options;
use config::lang::{self, Value as Config};
use crd::nats_account::NatsAccountStatus;
use crd::nats_user::{Credentials, NatsUserStatus};
use crd::{NatsAccount, NatsUser};
use k8s_openapi::jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::listing::Tenants;
use super::plan::{self, ACCOUNTS_BYTES_MAX, Decision, Facts, Plan, USERS_BYTES_MAX};
use crate::cluster::config::check;
use crate::credentials::Seeds;

fn object<K: DeserializeOwned>(kind: &str, key: &str, spec: &Value) -> K {
    let (namespace, name) = key.split_once('/').unwrap();
    let metadata = json!({"namespace": namespace, "name": name, "uid": key});
    let object =
        json!({"apiVersion": "myelin.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
    serde_json::from_value(object).unwrap()
}

fn reference(key: &str) -> Value {
    let (namespace, name) = key.split_once('/').unwrap();
    json!({"namespace": namespace, "name": name})
}

fn account(key: &str, mut spec: Value) -> NatsAccount {
    spec["clusterRef"] = reference("nats/demo");
    object("NatsAccount", key, &spec)
}

fn user(key: &str, account: &str, mut spec: Value) -> NatsUser {
    spec["accountRef"] = reference(account);
    let credentials = Credentials { current: Some("0123456789".to_owned()), ..Credentials::default() };
    let status = Some(NatsUserStatus { credentials, ..NatsUserStatus::default() });
    NatsUser { status, ..object("NatsUser", key, &spec) }
}

fn open() -> Value {
    json!({"allowedNamespaces": {"from": "All"}, "auth": {"accounts": [{"name": "APP"}], "serviceAccounts": {}}})
}

fn build(cluster: &Value, accounts: Vec<NatsAccount>, users: Vec<NatsUser>) -> Plan {
    let facts = Facts {
        cluster: object("NatsCluster", "nats/demo", cluster),
        labels: BTreeMap::from([("blue".to_owned(), [("team".to_owned(), "blue".to_owned())].into())]),
        secrets: Default::default(),
        seeds: Seeds { password: "password".to_owned(), salt: "salt".to_owned() },
        hasher: Arc::default(),
        now: Timestamp::UNIX_EPOCH,
    };
    plan::build(&facts, Tenants { accounts, users })
}

fn text(plan: &Plan) -> String {
    let mut accounts = Config::map();
    for (name, block) in plan.blocks() {
        accounts.insert(name, block);
    }
    lang::render(&Config::from([("accounts", accounts)]))
}

fn load(plan: &Plan) -> Options {
    check::load(&format!("oidc: {{issuer: \"https://i\", audiences: a}}\n{}", text(plan))).unwrap()
}

/// For each object in key order: whether it is configured, and the reason of its failure.
fn outcomes<K, A>(decisions: &[Decision<K, A>]) -> Vec<(bool, &str)> {
    decisions
        .iter()
        .map(|it| (it.admitted.is_some(), it.failure.as_ref().map_or("", |failure| failure.reason.as_str())))
        .collect()
}

fn configured(mut account: NatsAccount) -> NatsAccount {
    let accepted_spec = Some(plan::record(&account.spec));
    account.status = Some(NatsAccountStatus { accepted_spec, ..NatsAccountStatus::default() });
    account
}

const OK: (bool, &str) = (true, "");

#[test]
fn other_namespaces_need_a_grant_from_the_cluster_and_from_the_account() {
    let denied = (false, "GrantMissing");
    let accounts = || ["blue/a", "nats/a", "red/a"].map(|key| account(key, json!({}))).to_vec();
    assert_eq!(outcomes(&build(&json!({}), accounts(), vec![]).accounts), [denied, OK, denied]);
    let blue =
        json!({"allowedNamespaces": {"from": "Selector", "selector": {"matchLabels": {"team": "blue"}}}});
    assert_eq!(outcomes(&build(&blue, accounts(), vec![]).accounts), [OK, OK, denied]);

    let shared = account("nats/shared", json!({"allowedNamespaces": {"from": "All"}}));
    let users =
        [("blue/u", "nats/shared"), ("blue/v", "nats/a"), ("red/u", "nats/shared"), ("red/v", "red/a")];
    let users = users.map(|(key, account)| user(key, account, json!({}))).to_vec();
    let plan = build(&blue, [accounts(), vec![shared]].concat(), users);
    assert_eq!(outcomes(&plan.users), [OK, denied, denied, (false, "AccountNotReady")]);
    assert_eq!(load(&plan).users().filter(|(_, user)| user.username.starts_with("red.")).count(), 0);
}

#[test]
fn a_withdrawn_grant_has_no_fallback() {
    let plan = build(&json!({}), vec![configured(account("red/a", json!({})))], vec![]);
    assert_eq!(outcomes(&plan.accounts), [(false, "GrantMissing")]);
}

#[test]
fn an_account_name_cannot_be_taken_over() {
    let named = |key, name: &str| account(key, json!({"accountName": name}));
    let accounts = vec![
        named("nats/a", "APP"),
        named("nats/b", "SYS"),
        named("nats/c", "myelin-operator"),
        named("nats/d", "red_shop"),
        named("nats/e", "ORDERS"),
        named("red/other", "blue_shop"),
        configured(account("red/shop", json!({}))),
    ];
    let plan = build(&open(), accounts, vec![]);
    let conflict = (false, "Conflict");
    assert_eq!(
        outcomes(&plan.accounts),
        [conflict, conflict, conflict, conflict, OK, (false, "InvalidSpec"), OK]
    );
    assert_eq!(plan.owners()["red_shop"], "red/shop");

    let plan = build(&open(), vec![account("blue/shop", json!({})), named("nats/f", "blue_shop")], vec![]);
    assert_eq!(plan.owners()["blue_shop"], "nats/f");
}

#[test]
fn new_credentials_are_configured_only_once_their_id_is_stored() {
    let plan = |user: &NatsUser| build(&open(), vec![account("nats/a", json!({}))], vec![user.clone()]);
    let mut new = NatsUser { status: None, ..user("nats/u", "nats/a", json!({})) };
    let first = plan(&new);
    assert_eq!(text(&first), text(&plan(&new)));
    let credentials = first.users[0].admitted.as_ref().unwrap().credentials.clone();
    let name = format!("nats.u.{}", credentials.pending.as_ref().unwrap());
    new.status = Some(NatsUserStatus { credentials, ..NatsUserStatus::default() });
    assert!(text(&plan(&new)).contains(&name));
}

#[test]
fn an_invalid_spec_fails_alone_and_keeps_the_last_valid_one() {
    let mut changed = configured(account("nats/a", json!({"limits": {"maxConnections": 7}})));
    changed.spec = account("nats/a", json!({"limits": {"maxPayload": "lots"}})).spec;
    let broken =
        account("nats/b", json!({"exports": [{"type": "Stream", "subject": "a..b", "public": true}]}));
    let publish = |subject: &str| json!({"permissions": {"publish": {"allow": [subject]}}});
    let mut loosened = user("nats/u", "nats/a", publish("a.>.b"));
    let accepted_spec = Some(plan::record(&user("nats/u", "nats/a", publish("before")).spec));
    loosened.status.as_mut().unwrap().accepted_spec = accepted_spec;
    let users =
        vec![loosened, user("nats/v", "nats/a", publish("a b")), user("nats/w", "nats/a", publish("$x.\"{"))];

    let plan = build(&open(), vec![changed, broken, account("nats/c", json!({}))], users);
    assert_eq!(outcomes(&plan.accounts), [(true, "InvalidSpec"), (false, "InvalidSpec"), OK]);
    assert_eq!(outcomes(&plan.users), [(true, "InvalidSpec"), (false, "InvalidSpec"), OK]);
    let message = &plan.accounts[0].failure.as_ref().unwrap().message;
    assert!(
        message.starts_with("limits.maxPayload: `lots`") && message.ends_with("stays in effect"),
        "{message}"
    );
    assert!(text(&plan).contains("max_connections: 7") && text(&plan).contains("before"));
    assert_eq!(load(&plan).account("nats_a").unwrap().users.len(), 3);
}

#[test]
fn the_server_reads_an_accounts_stamp_and_the_share_of_a_stream_import() {
    let stamp = json!({"subjects": ["jobs.>"], "trustedLeafnodes": ["nats.edge.*"], "trustedRoutes": ["r"], "trustedGateways": ["g"]});
    let exports = json!([{"type": "Stream", "subject": "jobs.>", "public": true}]);
    let imports =
        json!([{"type": "Stream", "subject": "jobs.>", "accountRef": reference("nats/a"), "share": true}]);
    let accounts = vec![
        account("nats/a", json!({"stamp": stamp, "exports": exports})),
        account("nats/b", json!({"imports": imports})),
    ];
    let options = load(&build(&open(), accounts, Vec::new()));
    let expected = config::options::Stamp {
        subjects: vec!["jobs.>".into()],
        trusted_leafnodes: vec!["nats.edge.*".into()],
        trusted_routes: vec!["r".into()],
        trusted_gateways: vec!["g".into()],
    };
    assert_eq!((&options.accounts[0].stamp, &options.accounts[1].stamp), (&Some(expected), &None));
    assert!(options.accounts[1].imports[0].share);
}

#[test]
fn a_private_export_never_turns_public() {
    let export =
        json!({"exports": [{"type": "Service", "subject": "price.*", "accounts": [reference("blue/a")]}]});
    let import =
        json!({"imports": [{"type": "Service", "subject": "price.get", "accountRef": reference("nats/a")}]});
    let mut accounts = vec![account("nats/a", export), account("red/a", import.clone())];
    let plan = build(&open(), accounts.clone(), vec![]);
    assert_eq!(outcomes(&plan.accounts), [OK, (true, "GrantMissing")]);
    assert!(load(&plan).account("nats_a").unwrap().exports.is_empty());

    accounts.push(account("blue/a", import));
    let options = load(&build(&open(), accounts, vec![]));
    assert_eq!(options.account("nats_a").unwrap().exports[0].accounts, Some(vec!["blue_a".to_owned()]));
    assert_eq!(["blue_a", "red_a"].map(|name| options.account(name).unwrap().imports.len()), [1, 0]);
}

#[test]
fn only_the_import_that_closes_a_cycle_or_is_invalid_is_left_out() {
    let import = |from: &str, subject: &str| json!({"type": "Service", "subject": subject, "accountRef": reference(from)});
    let spec = |imports: Value| json!({"exports": [{"type": "Service", "subject": ">", "public": true}], "imports": imports});
    let mut renamed = import("nats/a", "z");
    renamed["to"] = json!("not..valid");
    let accounts = vec![
        account("nats/a", spec(json!([import("nats/b", "x")]))),
        account("nats/b", spec(json!([import("nats/a", "x"), import("nats/a", "y")]))),
        account("nats/c", spec(json!([renamed, import("nats/a", "y")]))),
    ];
    let plan = build(&open(), accounts, vec![]);
    assert_eq!(outcomes(&plan.accounts), [OK, (true, "InvalidSpec"), (true, "InvalidSpec")]);
    assert!(plan.accounts[1].failure.as_ref().unwrap().message.contains("cycle"));
    let options = load(&plan);
    assert_eq!(
        ["nats_a", "nats_b", "nats_c"].map(|name| options.account(name).unwrap().imports.len()),
        [1; 3]
    );
}

#[test]
fn a_service_account_logs_in_as_one_user_of_its_own_namespace() {
    let token = |key| user(key, "nats/a", json!({"auth": "ServiceAccount", "serviceAccountName": "app"}));
    let accounts = || vec![account("nats/a", json!({"allowedNamespaces": {"from": "All"}}))];
    let plan = build(&open(), accounts(), vec![token("blue/u"), token("blue/v"), token("red/u")]);
    assert_eq!(outcomes(&plan.users), [OK, (false, "Conflict"), OK]);
    assert!(
        text(&plan).contains("system:serviceaccount:blue:app")
            && text(&plan).contains("system:serviceaccount:red:app")
    );
    let plan = build(&json!({}), accounts(), vec![token("nats/u")]);
    assert_eq!(outcomes(&plan.users), [(false, "UnsupportedAuthMode")]);
}

#[test]
fn tenants_cannot_outgrow_the_configuration_secret_or_displace_each_other() {
    let subjects = |count: usize| json!({"publish": {"allow": vec!["s".repeat(500); count]}});
    let mut accounts: Vec<_> = (0..9)
        .map(|index| account(&format!("nats/a{index}"), json!({"defaultPermissions": subjects(100)})))
        .collect();
    accounts.push(account("nats/huge", json!({"defaultPermissions": subjects(200)})));
    accounts.push(configured(account("nats/z", json!({"defaultPermissions": subjects(100)}))));
    let users = (0..12)
        .map(|index| user(&format!("nats/u{index:02}"), "nats/z", json!({"permissions": subjects(50)})));
    let plan = build(&open(), accounts, users.collect());
    let full = (false, "LimitsExceeded");
    assert_eq!(outcomes(&plan.accounts), [[OK; 6].as_slice(), &[full; 4], &[OK]].concat());
    assert_eq!(outcomes(&plan.users), [[OK; 10].as_slice(), &[full; 2]].concat());
    assert!(text(&plan).len() < ACCOUNTS_BYTES_MAX + USERS_BYTES_MAX / 2);
}
