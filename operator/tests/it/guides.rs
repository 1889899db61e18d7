//! The YAML examples of the README and the guides, applied to a real API server.

use crate::accounts::{cert_manager, jwts};
use crate::chart::rendered;
use crate::support::Backoff;
use crate::support::manual::{Example, INSTALL_GUIDE, examples, follow, repository};
use crate::support::world::World;

/// Every guide that has examples, preceded by those of the install guide.
fn guides() -> Vec<(String, Vec<Example>)> {
    let files = std::fs::read_dir(repository("docs/guides")).unwrap();
    let mut pages: Vec<_> =
        files.map(|file| format!("docs/guides/{}", file.unwrap().file_name().display())).collect();
    pages.retain(|page| page != INSTALL_GUIDE && !examples(page).is_empty());
    pages.sort();
    assert!(!pages.is_empty());
    let steps = |page: &str| [INSTALL_GUIDE, page].into_iter().flat_map(examples).collect();
    pages.iter().map(|page| (page.clone(), steps(page))).collect()
}

async fn apply(world: &World, page: &str, example: &Example) {
    match example {
        Example::ChartValues(values) => {
            rendered("deployment", values.clone()).unwrap_or_else(|error| panic!("{page}: {error}"));
        }
        _ => example.apply(world).await.unwrap_or_else(|error| panic!("{page}: {error}")),
    }
    // The guides create this Secret with nsc.
    if let Example::Manifest(object) = example
        && let Some(name) = object["spec"]["auth"]["jwt"]["secretName"].as_str()
    {
        jwts::create(world, name).await;
    }
}

#[tokio::test]
async fn the_readme_creates_a_replicated_stream() {
    let world = World::with_servers().await;
    follow(&world, "README.md").await;
    assert_eq!(world.pods().await.len(), 3);
}

#[tokio::test]
async fn kubernetes_and_helm_accept_every_example() {
    cert_manager::install(&World::empty().await).await;
    for (page, examples) in guides() {
        let world = World::empty().await;
        for example in &examples {
            apply(&world, &page, example).await;
        }
    }
}

#[tokio::test]
#[ignore = "long"]
async fn long_every_step_of_every_guide_becomes_ready() {
    // These guides need a bucket, or clients between their examples, so end-to-end scenarios follow them.
    let is_end_to_end =
        |page: &str| ["/backup.md", "/autoscaling-mqtt.md"].iter().any(|it| page.ends_with(it));
    for (page, examples) in guides().into_iter().filter(|(page, _)| !is_end_to_end(page)) {
        eprintln!("following {page}");
        let world = World::with_servers().await;
        cert_manager::install(&world).await;
        let issuer = async {
            let mut ticks = Backoff::new();
            loop {
                ticks.tick().await;
                cert_manager::issue(&world).await;
            }
        };
        let reader = async {
            for example in &examples {
                apply(&world, &page, example).await;
                example.until_ready(&world).await;
            }
        };
        tokio::select! {
            () = reader => {}
            () = issuer => {}
        }
    }
}
