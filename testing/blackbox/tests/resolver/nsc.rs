//! The real `nsc` manages a cluster.

use std::path::{Path, PathBuf};

use serde_json::json;
use testkit::jwt::payload;
use testkit::{Builder, Client, Cluster, Member, Server, eventually, eventually_ok, tools};

use crate::target;

struct Nsc {
    program: PathBuf,
    home: tempfile::TempDir,
}

impl Nsc {
    /// `nsc` is built together with the `nats` tool.
    fn find() -> Option<Self> {
        let program = tools::nats()?.with_file_name("nsc");
        if !program.is_file() {
            testkit::skip("nsc is not beside the nats CLI; see testing/tools/build.sh");
            return None;
        }
        Some(Self { program, home: tempfile::tempdir().unwrap() })
    }

    /// Runs a command line, and returns the output, as an error if the command fails.
    async fn try_run(&self, line: &str) -> Result<String, String> {
        let mut command = tokio::process::Command::new(&self.program);
        command.env_clear().env("HOME", self.home.path()).current_dir(self.home.path()).kill_on_drop(true);
        let output = command.args(line.split(' ')).output().await.unwrap();
        let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Runs a command line, requires success, and returns the output.
    async fn run(&self, line: &str) -> String {
        self.try_run(line).await.unwrap_or_else(|text| panic!("nsc {line}: {text}"))
    }

    /// Pushes, and does so again if no server answers within the second that `nsc` waits.
    async fn push(&self, arguments: &str) {
        let line = format!("push {arguments}");
        eventually_ok("a server answers nsc in time", async || {
            self.try_run(&line).await.inspect_err(|text| {
                assert!(text.contains("nats: timeout"), "nsc {line}: {text}");
            })
        })
        .await;
    }

    async fn creds(&self, account: &str, user: &str) -> String {
        self.run(&format!("generate creds -a {account} -n {user}")).await
    }
}

/// Sends CONNECT with a credentials file. `None` if the server refuses.
async fn login(server: &Server, creds: &str) -> Option<Client> {
    let mut client = Client::open(server.client_addr()).await;
    let nonce = client.info()["nonce"].as_str().unwrap();
    let signature = jwt::creds::key_pair(creds).unwrap().sign(nonce.as_bytes()).unwrap();
    let signature = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, signature);
    let fields = json!({"jwt": jwt::creds::jwt(creds), "sig": signature, "verbose": false, "headers": true});
    client.send(format!("CONNECT {fields}\r\nPING\r\n")).await;
    client.read_until_pong().await.then_some(client)
}

fn has_account(directory: &Path, creds: &str) -> bool {
    let account = payload(jwt::creds::jwt(creds))["iss"].as_str().unwrap().to_owned();
    directory.join(format!("jwt/{account}.jwt")).exists()
}

#[tokio::test]
async fn an_operator_with_the_default_keys_of_nsc_is_refused_with_the_remedy() {
    let Some(nsc) = Nsc::find() else { return };
    nsc.run("add operator --name acme --sys").await;
    let config = nsc.run("generate config --mem-resolver").await;
    let finished = Builder::new(&testkit::Target::myelin()).config(config).args(["-t"]).run().await;
    assert!(finished.code == Some(1) && finished.stderr.contains("--alg ed25519"), "{}", finished.stderr);
}

#[tokio::test]
async fn nsc_pushes_accounts_to_three_servers_and_revokes_a_connected_user() {
    let Some(nsc) = Nsc::find() else { return };
    nsc.run("add operator --name acme --alg ed25519 --generate-signing-key --sys").await;
    let config = nsc.run("generate config --nats-resolver").await;
    let config =
        config.replace("'./jwt'", "'%DIR%/jwt'").replace("allow_delete: false", "allow_delete: true");
    assert!(config.contains("%DIR%"), "{config}");
    let cluster = Cluster::start((0..3).map(|_| Member::new(&target()).top(&config)).collect()).await;
    for line in [
        "add account --name shop",
        "add account --name billing",
        "add user -a shop --name ann",
        "add user -a shop --name bob",
        "add user -a billing --name worker",
        "add export -a billing --service --private --subject invoice",
    ] {
        nsc.run(line).await;
    }
    let (ann, bob) = (nsc.creds("shop", "ann").await, nsc.creds("shop", "bob").await);
    let worker = nsc.creds("billing", "worker").await;
    let shop = payload(jwt::creds::jwt(&ann))["iss"].as_str().unwrap().to_owned();
    nsc.run(&format!("generate activation -a billing --subject invoice -t {shop} -o activation.jwt")).await;
    nsc.run("add import -a shop --token activation.jwt").await;
    let url = format!("-u nats://{}", cluster[0].client_addr());
    nsc.push(&format!("--all {url}")).await;
    for server in cluster.servers() {
        let has_both = || has_account(server.dir(), &ann) && has_account(server.dir(), &worker);
        eventually("the accounts are stored", async || has_both().then_some(())).await;
    }

    let mut service = login(&cluster[2], &worker).await.unwrap();
    service.subscribe("invoice", "1").await;
    let (mut revoked, mut stays) =
        (login(&cluster[1], &ann).await.unwrap(), login(&cluster[1], &bob).await.unwrap());
    eventually("the import crosses a route", async || {
        stays.publish("invoice", "").await;
        service.drain().await.pop()
    })
    .await;

    nsc.run("revocations add-user -a shop -n ann").await;
    nsc.push(&format!("-a shop {url}")).await;
    revoked.expect_fatal("User Authentication Revoked").await;
    stays.flush().await;
    for server in cluster.servers() {
        eventually("the user is refused", async || login(server, &ann).await.is_none().then_some(())).await;
    }

    nsc.push(&format!("--account-removal {shop} {url}")).await;
    stays.expect_fatal(super::EXPIRED).await;
}
