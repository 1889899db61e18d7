//! How the program resolves host names.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use tempfile::NamedTempFile;
use testkit::{Builder, Client, Target};

use crate::target;

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(file.path(), text).unwrap();
    file
}

#[tokio::test]
async fn only_a_dynamically_linked_program_uses_the_modules_of_nsswitch_conf() {
    let target = Target::myelin();
    let is_static = !fs::read(&target.binary).unwrap()[..4096].windows(9).any(|bytes| bytes == b"/ld-linux");
    let (hosts, sources) = (file("127.0.0.1 own\n"), file("hosts: not_installed\n"));
    let builder = Builder::new(&target).own_listen().config("listen: \"own:-1\"");
    let builder = builder.hosts(hosts.path()).mount(sources.path(), Path::new("/etc/nsswitch.conf"));
    if is_static {
        Client::ready(&builder.start().await).await;
    } else {
        let stderr = builder.run().await.stderr;
        assert!(stderr.contains("Error listening on port: own"), "{stderr}");
    }
}

#[tokio::test]
async fn a_listener_takes_the_ipv4_address_of_its_name_if_there_is_one() {
    for (hosts, expected) in [("::1 own\n127.0.0.1 own\n", "127.0.0.1"), ("::1 own\n", "::1")] {
        let hosts = file(hosts);
        let builder = Builder::new(&target()).own_listen().config("listen: \"own:-1\"");
        let server = builder.hosts(hosts.path()).start().await;
        Client::open((expected.parse::<IpAddr>().unwrap(), server.client_addr().port()).into()).await;
    }
}
