//! The only route is the address of a load balancer.

use testkit::jetstream_cluster::recovers;
use testkit::{Builder, Proxy, Target};

#[tokio::test]
async fn an_address_that_has_led_to_the_server_itself_is_dialled_again() {
    let start = async |routes: &str| {
        let config =
            format!(r#"debug: true, cluster {{ name: c, listen: "127.0.0.1:-1", routes: [{routes}] }}"#);
        Builder::new(&Target::myelin()).config(config).monitoring().start().await
    };
    let balancer = Proxy::waiting().await;
    balancer.refuse(true);
    let (first, second) = (start(&format!("\"nats://{}\"", balancer.address())).await, start("").await);
    balancer.forward_to(first.cluster_addr());
    balancer.refuse(false);
    first.await_log("Route connection rejected").await;
    balancer.forward_to(second.cluster_addr());
    recovers("the pool is complete", async || {
        let routez = first.get_json("/routez").await;
        if routez["num_routes"] == 4 { Ok(()) } else { Err(routez.to_string()) }
    })
    .await;
}
