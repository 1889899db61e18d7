//! OCSP stapling and peer checks, against responses of `openssl ocsp`.

pub(crate) mod authority;
mod cache;
mod gateways;
mod peers;
mod routes;
mod stapling;

use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedCipherSuite};
use serde_json::{Value, json};
use testkit::{Builder, Client, PATIENCE, Server, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use self::authority::Authority;
use crate::target;

/// The certificate status that `openssl s_client` sees: `good`, `revoked`, `unknown`, `no staple` or `no handshake`.
async fn stapled(address: SocketAddr, version: &str) -> String {
    let mut command = tokio::process::Command::new("openssl");
    command.args(["s_client", "-status", version, "-connect", &address.to_string()]);
    let output =
        within(PATIENCE, "s_client ends", command.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let text = String::from_utf8_lossy(&output.unwrap().stdout).into_owned();
    let status = text.lines().find_map(|line| line.trim().strip_prefix("Cert Status: "));
    let otherwise = if text.contains("BEGIN CERTIFICATE") { "no staple" } else { "no handshake" };
    status.unwrap_or(otherwise).to_owned()
}

/// A configuration that checks clients with these `ocsp_peer` and `ocsp_cache` options.
fn checking_config(authority: &Authority, peer: &str, cache: &str) -> String {
    let timeout = if peer.contains("ca_timeout") { "" } else { "ca_timeout: 10" };
    format!(
        "tls {{ {}, verify: true, handshake_first: true\nocsp_peer {{ verify: true\n{timeout}\n{peer} }} }}\n\
         ocsp_cache {{ local_store: \"{}/cache\"\n{cache} }}\n\
         accounts {{ APP {{ users: [{{user: app}}] }}, SYS {{ users: [{{user: sys, password: sys}}] }} }}\n\
         system_account: SYS\nno_auth_user: app",
        authority.files("server"),
        authority.dir().display(),
    )
}

async fn checking(authority: &Authority, peer: &str, cache: &str) -> Server {
    Builder::new(&target()).config(checking_config(authority, peer, cache)).monitoring().start().await
}

/// A client with a certificate. It resumes its TLS sessions.
struct Peer(TlsConnector);

impl Peer {
    fn new(authority: &Authority, name: &str) -> Self {
        Self::with_suites(authority, name, ring::ALL_CIPHER_SUITES)
    }

    fn with_suites(authority: &Authority, name: &str, suites: &[SupportedCipherSuite]) -> Self {
        let file = |name: &str, extension: &str| authority.dir().join(format!("{name}.{extension}"));
        let chain = |name| CertificateDer::pem_file_iter(file(name, "pem")).unwrap().map(Result::unwrap);
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain("ca"));
        let key = PrivateKeyDer::from_pem_file(file(name, "key")).unwrap();
        #[expect(deprecated, reason = "ring has no post-quantum algorithms: docs/decisions/0002-tls.md")]
        let provider = CryptoProvider { cipher_suites: suites.to_vec(), ..ring::default_provider() };
        let builder =
            ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
        let builder = builder.unwrap().with_root_certificates(roots);
        Self(Arc::new(builder.with_client_auth_cert(chain(name).collect(), key).unwrap()).into())
    }

    /// The logged-in connection, or `None` if the server ends it before sending INFO.
    async fn connect(&self, server: &Server, fields: Value) -> Option<Client> {
        let greeted = async {
            let tcp = TcpStream::connect(server.client_addr()).await.unwrap();
            let mut stream = self.0.connect("localhost".try_into().unwrap(), tcp).await.ok()?;
            stream.flush().await.ok()?;
            let mut info = Vec::new();
            while !info.ends_with(b"\n") {
                info.push(stream.read_u8().await.ok()?);
            }
            let mut client = Client::over(Box::new(stream));
            client.infos.push(serde_json::from_slice(&info[5..]).unwrap());
            Some(client)
        };
        let mut client = within(PATIENCE, "INFO or the end of the connection", greeted).await?;
        client.connect(fields).await;
        Some(client)
    }

    async fn is_served(&self, server: &Server) -> bool {
        self.connect(server, json!({})).await.is_some()
    }
}
