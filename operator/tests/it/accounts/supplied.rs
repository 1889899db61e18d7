//! The credentials of NatsUsers when their cluster is rebuilt.

use ::crd::NatsCluster;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::jiff::Timestamp;
use operator::x509;
use serde_json::json;

use super::client::{Client, login_of};
use super::cluster;
use super::resources::{account, connect, user};
use crate::jetstream::delete;
use crate::lifecycle::event_reasons;
use crate::support::until;
use crate::support::world::{World, message};

async fn lose_cluster(world: &World) {
    delete::<NatsCluster>(world, "demo").await;
    until("the pods to stop", async || world.pods().await.is_empty().then_some(())).await;
}

#[tokio::test]
async fn supplied_secrets_keep_credentials_valid_and_a_new_seed_gets_a_warning() {
    let world = World::with_servers().await;
    let manifest = cluster(json!({ "suppliedSecrets": true }));
    world.apply("demo", manifest.clone()).await.unwrap();
    let stalled =
        async |reason| message(&world.until_condition("demo", "Stalled", "True", reason).await, "Stalled");
    let seed = async |length| {
        let password = "p".repeat(length);
        world
            .secret(
                "demo-operator",
                &[("username", "myelin-operator"), ("password", &password), ("salt", "s")],
            )
            .await;
    };
    assert!(stalled("SecretMissing").await.contains("demo-operator"));
    seed(31).await;
    stalled("SecretInvalid").await;
    seed(32).await;
    assert!(stalled("SecretMissing").await.contains("demo-ca"));
    let ca = x509::new_authority("own", Timestamp::now()).unwrap();
    world.secret("demo-ca", &[("tls.crt", &ca.certificate), ("tls.key", &ca.key)]).await;
    account(&world, "shop", &world, json!({})).await;
    user(&world, "web", "shop", json!({})).await;
    connect(&world, &world, "web").await;
    let login = login_of(&world, "web-nats").await;

    lose_cluster(&world).await;
    world.apply("demo", manifest).await.unwrap();
    world.until_ready("demo").await;
    Client::connect(&world, &login).await.unwrap();
    let bundle = world.api::<ConfigMap>().get("demo-ca-bundle").await.unwrap();
    assert_eq!(bundle.data.unwrap()["ca.crt"], ca.certificate);
    let warning =
        async || event_reasons(&world, "web").await.into_iter().find(|it| it == "CredentialsReplaced");
    assert_eq!(warning().await, None);

    lose_cluster(&world).await;
    delete::<Secret>(&world, "demo-operator").await;
    world.apply("demo", cluster(json!({}))).await.unwrap();
    until("the warning", warning).await;
}
