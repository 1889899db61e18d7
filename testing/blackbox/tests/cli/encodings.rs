//! Configuration, key, certificate, credentials and JWT files as Windows programs save them.

use serde_json::json;
use testkit::certs::Authority;
use testkit::jwt::{Key, Operator};
use testkit::{Builder, Target};

/// The text with CR LF in each encoding. Its characters must be in Windows-1252.
pub(crate) fn encodings(text: &str) -> [Vec<u8>; 5] {
    let text = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{text}");
    [
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        text.chars().map(|character| u8::try_from(character).unwrap()).collect(),
    ]
}

#[tokio::test]
async fn a_leafnode_connects_whatever_the_encoding_of_its_files() {
    let (operator, account, authority) = (Operator::default(), Key::account(), Authority::new("ca"));
    let (myelin, identity) = (Target::myelin(), authority.server("hub"));
    let user = account.issue_user(json!({}));
    for index in 0..encodings("").len() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), &encodings(text)[index]).unwrap();
            format!("\"{}\"", dir.path().join(name).display())
        };
        write(&format!("{}.jwt", account.public()), &operator.account(&account, json!({})));
        let config = format!(
            "# Büro\noperator: {}\nresolver {{ type: full, dir: {:?} }}\n\
             leafnodes {{\nlisten: \"127.0.0.1:-1\"\nauthorization {{ timeout: 30 }}\ntls {{ cert_file: {}, key_file: {}, timeout: 30 }}\n}}\n",
            write("operator.txt", &format!("{}\n", operator.jwt)),
            dir.path().to_str().unwrap(),
            write("cert.pem", &format!("{}Büro\n", identity.pem())),
            write("key.pem", &identity.key_pem()),
        );
        let hub = Builder::new(&myelin)
            .config(format!("include {}", write("hub.conf", &config)))
            .monitoring()
            .start()
            .await;
        let remote = format!(
            "url: \"tls://{}\", credentials: {}, tls {{ ca_file: {} }}",
            hub.leafnode_addr(),
            write("leaf.creds", &user.creds().replace("\n\n", "\n\nBüro\n\n")),
            write("ca.pem", authority.pem()),
        );
        let _spoke =
            Builder::new(&myelin).config(format!("leafnodes {{ remotes: [{{ {remote} }}] }}")).start().await;
        hub.await_json("/leafz", &format!("a leafnode with encoding {index}"), |leafz| {
            leafz["leafnodes"] == 1
        })
        .await;
    }
}
