//! Requests that move leaders, replicas and servers.

use serde_json::{Value, json};

use super::testbed::Testbed;
use crate::cluster::server_name;
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};
use crate::time::SECOND;

fn holders(bed: &mut Testbed, stream: &str) -> Vec<usize> {
    bed.replicas(stream).into_keys().collect()
}

fn peer(server: usize) -> Value {
    json!({"peer": server_name(server)})
}

#[test]
fn a_placement_error_has_the_reasons_of_all_clusters() {
    let mut bed = Testbed::with(6, 1, |config, settings| {
        let is_first = config.server_name == server_name(0);
        let tags = if is_first { vec!["cloud:b"] } else { vec!["cloud:a", "az:1"] };
        (settings.tags, settings.unique_tag) =
            (tags.into_iter().map(str::to_owned).collect(), Some("az:".to_owned()));
    });
    let config = json!({"name": "S", "num_replicas": 2, "placement": {"tags": ["cloud:a"]}});
    for via in 0..6 {
        assert_eq!(
            bed.api(via, ACCOUNT, "STREAM.CREATE.S", &config)["error"]["description"],
            "no suitable peers for placement, server tag not unique, tags not matched ['cloud:a']"
        );
    }
}
