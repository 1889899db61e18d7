//! `myelin request`: sends a request in the system account, for an administrator who has a shell on the server but
//! no system user. The comments on arguments are their help texts.
//!
//! The command and the server exchange two files in the store directory, so access to the store is the credential.
//! Unlike a socket, they leave nothing behind that would break a copy of the store.

use std::error::Error;
use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _, Parser};
use serde::{Deserialize, Serialize};

use crate::command::{StoreFlags, Usage, parse_arguments, print};
use crate::loader::Loader;

/// The file that holds a [`Request`] until the server takes it.
pub const REQUEST_FILE: &str = "request";
/// The file that holds a [`Response`] until the command takes it.
pub const RESPONSE_FILE: &str = "response";
/// How long the server waits for JetStream's response.
pub const RESPONSE_WAIT: Duration = Duration::from_secs(30);
/// How long the command waits for the server to take the request.
const PICKUP_WAIT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
const PREFIX: &str = "$JS.API.";
const EXAMPLES: &str = "\
Examples:
  myelin request -c server.conf '$JS.API.META.RESCUE' '{\"quorum_needed\": 1}'
  myelin request --store-dir /data '$JS.API.SERVER.REMOVE' '{\"peer\": \"n3\"}'";

/// What the command asks the server to send.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// A random number, which the response repeats.
    pub id: u64,
    /// The subject.
    pub subject: String,
    /// The payload.
    pub body: String,
}

impl Request {
    /// Checks that the subject is one of the JetStream API.
    pub fn check(&self) -> Result<(), String> {
        let subject = self.subject.as_bytes();
        if self.subject.starts_with(PREFIX) && subject::is_valid(subject) && subject::is_literal(subject) {
            return Ok(());
        }
        Err(format!(
            "{:?} is no subject of the JetStream API; it has to begin with {PREFIX}, so put it in single quotes",
            self.subject
        ))
    }
}

/// The server's answer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    /// That of the request.
    pub id: u64,
    /// JetStream's response, or why there is none.
    pub result: Result<String, String>,
}

/// Sends a JetStream API request in the system account, through the running server that owns the store. Run it as the
/// server's user or as root.
#[derive(Parser)]
#[command(name = "myelin request", bin_name = "myelin request", no_binary_name = true, after_help = EXAMPLES)]
struct Arguments {
    #[command(flatten)]
    store: StoreFlags,
    /// The subject, in single quotes
    subject: String,
    /// The request, as JSON
    #[arg(default_value = "", hide_default_value = true)]
    body: String,
}

/// Runs the command with the arguments after `request`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    let arguments = parse_arguments(Arguments::command(), arguments).and_then(|matches| {
        Arguments::from_arg_matches(&matches).map_err(|error| Usage::error(&error.to_string()))
    });
    crate::command::run(arguments, async |arguments| execute(loader, arguments).await)
}

async fn execute(
    loader: &dyn Loader,
    Arguments { store, subject, body }: &Arguments,
) -> Result<(), Box<dyn Error>> {
    let request = Request { id: rand::random(), subject: subject.clone(), body: body.clone() };
    request.check()?;
    let dir = store.load(loader)?.0.join("jetstream");
    submit(&dir.join(REQUEST_FILE), &request).await?;
    let path = dir.join(RESPONSE_FILE);
    let read = || serde_json::from_slice::<Response>(&fs::read(&path).ok()?).ok();
    let response =
        poll(RESPONSE_WAIT + PICKUP_WAIT, || read().filter(|response| response.id == request.id)).await;
    let response = response.ok_or("the server has taken the request, but has not answered; see its log")?;
    fs::remove_file(&path)?;
    let text = response.result?;
    print(&text);
    match serde_json::from_str::<serde_json::Value>(&text)?["error"]["description"].as_str() {
        Some(description) => Err(description.into()),
        None => Ok(()),
    }
}

/// Writes the request, and waits until the server has taken it.
async fn submit(path: &Path, request: &Request) -> Result<(), Box<dyn Error>> {
    let mut file = File::create_new(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => {
            format!("another request is waiting; if no command is running, delete {path:?}")
        }
        _ => format!(
            "cannot write {path:?}: {error}; name the store_dir of a running server, and run as its user"
        ),
    })?;
    // The server has to read it also if root has written it.
    let written = file
        .set_permissions(Permissions::from_mode(0o644))
        .and_then(|()| file.write_all(&serde_json::to_vec(request)?));
    if written.is_ok() && poll(PICKUP_WAIT, || (!path.exists()).then_some(())).await.is_some() {
        return Ok(());
    }
    // The server acts only on a request that it has removed itself.
    if fs::remove_file(path).is_err() {
        return Ok(());
    }
    written.map_err(|error| format!("cannot write {path:?}: {error}"))?;
    Err(format!("no server has taken {path:?}, so nothing was sent; start the server that uses this store")
        .into())
}

async fn poll<T>(limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let found = async {
        loop {
            match probe() {
                Some(found) => return found,
                None => tokio::time::sleep(POLL).await,
            }
        }
    };
    tokio::time::timeout(limit, found).await.ok()
}
