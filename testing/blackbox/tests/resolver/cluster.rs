//! Resolvers in a cluster, also together with nats-server.

use serde_json::json;
use testkit::jwt::{Key, now};
use testkit::{Cluster, Member, Server, Target, eventually};

use super::{FULL, Issuer, UPDATE, await_admitted, connect, is_admitted, stored};
use crate::{reference, target};

const CACHE: &str = r#"{type: cache, dir: "%DIR%/jwt", limit: 3}"#;

async fn start(issuer: &Issuer, members: &[(&Target, &str)], preload: &[&str]) -> Cluster {
    let member =
        |(target, resolver): &(&Target, &str)| Member::new(target).top(&issuer.config(resolver, preload));
    Cluster::start(members.iter().map(member).collect()).await
}

/// The server under test twice, and each order of it and nats-server.
fn pairs() -> Vec<[Target; 2]> {
    let mixed = reference().filter(|_| target().is_myelin());
    let mixed =
        mixed.into_iter().flat_map(|reference| [[reference.clone(), target()], [target(), reference]]);
    [[target(), target()]].into_iter().chain(mixed).collect()
}

async fn await_stored(server: &Server, key: &Key, token: &str) {
    eventually("the JWT is stored", async || stored(server, key).filter(|text| text == token)).await;
}

/// Waits until a request in the system account reaches this many servers.
pub(super) async fn await_system(issuer: &Issuer, server: &Server, servers: usize) {
    let mut client = issuer.operator.system_client(server).await;
    let mut round = 0;
    let mut answers = Vec::new();
    client.subscribe("_INBOX.ping.*", "1").await;
    eventually("all servers answer", async || {
        round += 1;
        client.request("$SYS.REQ.CLAIMS.LIST", &format!("_INBOX.ping.{round}"), "").await;
        answers.extend(client.drain().await.iter().map(|frame| frame.message().subject));
        answers
            .iter()
            .any(|one| answers.iter().filter(|other| *other == one).count() == servers)
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_server_that_was_down_catches_up_and_its_old_jwt_does_not_spread() {
    for [one, other] in pairs() {
        let (issuer, changed, added) = (Issuer::new(), Key::account(), Key::account());
        let mut cluster = start(&issuer, &[(&one, FULL), (&other, FULL)], &[]).await;
        let old = issuer.account(&changed, json!({}));
        issuer.push(&cluster[0], &old).await;
        await_stored(&cluster[1], &changed, &old).await;
        cluster[1].stop().await;
        let revoking = issuer.account(&changed, json!({"revocations": {"*": now() + 600}}));
        let new = issuer.account(&added, json!({}));
        issuer.push(&cluster[0], &revoking).await;
        issuer.push(&cluster[0], &new).await;
        cluster[1].restart().await;
        await_stored(&cluster[1], &changed, &revoking).await;
        await_stored(&cluster[1], &added, &new).await;
        assert!(is_admitted(&cluster[1], &added).await && !is_admitted(&cluster[1], &changed).await);
        assert_eq!(stored(&cluster[0], &changed), Some(revoking));
    }
}

#[tokio::test]
async fn a_cache_looks_accounts_up_follows_pushes_and_keeps_its_limit() {
    for [full, cache] in pairs() {
        let (issuer, keys) = (Issuer::new(), [(); 4].map(|()| Key::account()));
        let cluster = start(&issuer, &[(&full, FULL), (&cache, CACHE)], &[]).await;
        await_system(&issuer, &cluster[0], 2).await;
        for key in &keys {
            issuer.change(&cluster[0], UPDATE, &issuer.account(key, json!({})), 2).await;
            assert_eq!(stored(&cluster[1], key), None);
            await_admitted(&cluster[1], key).await;
            assert!(stored(&cluster[1], key).is_some());
        }
        assert_eq!(std::fs::read_dir(cluster[1].dir().join("jwt")).unwrap().count(), 3);
        assert_eq!(stored(&cluster[1], &keys[0]), None);
        assert!(!is_admitted(&cluster[1], &Key::account()).await);

        let mut client = connect(&cluster[1], &keys[0]).await;
        let revoking = issuer.account(&keys[0], json!({"revocations": {"*": now() + 600}}));
        issuer.change(&cluster[0], UPDATE, &revoking, 2).await;
        client.expect_fatal("User Authentication Revoked").await;
    }
}

#[tokio::test]
async fn a_cache_fetches_a_loaded_account_again_after_its_ttl() {
    // nats-server only removes the file.
    let myelin = Target::myelin();
    let (issuer, key) = (Issuer::new(), Key::account());
    let cache = r#"{type: cache, dir: "%DIR%/jwt", ttl: "1s"}"#;
    let cluster = start(&issuer, &[(&myelin, FULL), (&myelin, cache)], &[]).await;
    let file = format!("jwt/{}.jwt", key.public());
    cluster[0].write_file(&file, &issuer.account(&key, json!({})));
    await_admitted(&cluster[1], &key).await;
    let mut client = connect(&cluster[1], &key).await;
    cluster[0].write_file(&file, &issuer.account(&key, json!({"revocations": {"*": now() + 600}})));
    client.expect_fatal("User Authentication Revoked").await;
}

#[tokio::test]
async fn messages_and_imports_of_new_accounts_cross_routes() {
    for [one, other] in pairs() {
        let (issuer, exporter, importer) = (Issuer::new(), Key::account(), Key::account());
        let import = json!({"account": exporter.public(), "subject": "job", "type": "service"});
        let tokens = [
            issuer.account(&exporter, json!({"exports": [{"subject": "job", "type": "service"}]})),
            issuer.account(&importer, json!({"imports": [import]})),
        ];
        let cluster =
            start(&issuer, &[(&one, "MEMORY"), (&other, "MEMORY")], &[&tokens[0], &tokens[1]]).await;
        let mut service = connect(&cluster[0], &exporter).await;
        service.subscribe("job", "1").await;
        let mut client = connect(&cluster[1], &importer).await;
        client.subscribe("reply", "1").await;
        let request = eventually("the request crosses the route", async || {
            client.request("job", "reply", "").await;
            service.drain().await.pop()
        })
        .await;
        service.publish(&request.message().reply.unwrap(), "done").await;
        while client.message().await.payload != "done" {}
    }
}

#[tokio::test]
async fn the_connection_limit_applies_to_the_whole_cluster() {
    for [one, other] in pairs() {
        let (issuer, key) = (Issuer::new(), Key::account());
        let token = issuer.account(&key, json!({"limits": {"conn": 1}}));
        let cluster = start(&issuer, &[(&one, FULL), (&other, FULL)], &[&token]).await;
        await_system(&issuer, &cluster[1], 2).await;
        let first = connect(&cluster[0], &key).await;
        // The second connection is refused or, if the peer's count has not arrived, closed. Both servers may
        // see the excess at once, so either connection can be the one that ends.
        let second = key.issue_user(json!({})).attempt(&cluster[1]).await;
        let mut clients = [first, second];
        let [first, second] = &mut clients;
        let last_words = tokio::select! {
            frames = first.read_to_end() => frames,
            frames = second.read_to_end() => frames,
        };
        assert!(last_words.last().unwrap().text().contains("maximum account active connections exceeded"));
        drop(clients);
        await_admitted(&cluster[1], &key).await;
    }
}
