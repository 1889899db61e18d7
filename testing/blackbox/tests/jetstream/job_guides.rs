//! Runs the commands of `docs/guides/tenants.md` and `docs/guides/jobs.md` as they are printed.
//!
//! Comment lines after a command are parts of its output, in which `…` stands for any text. A command without them must succeed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};
use testkit::jetstream::{CONFIG, JetStream};
use testkit::jetstream_cluster::recovers;
use testkit::{Server, Target, tools};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::client_programs::{Language, Programs};

const TENANTS: &str = include_str!("../../../../docs/guides/tenants.md");
const RECIPES: &str = include_str!("../../../../docs/guides/jobs.md");
/// The commands that only read. A reader repeats them until a worker or the server has caught up.
const READS: [&str; 2] = ["myelin jobs list ", "myelin dead-letters count "];
/// The page's `nats` and `myelin`.
const FUNCTIONS: &str = r#"nats() { "$TOOL" --no-context "$@"; }; myelin() { "$BROKER" "$@"; };"#;

fn blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let all = text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
    all.filter(|(own, _)| *own == language).map(|(_, content)| content).collect()
}

fn squeeze(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// A reader's shell, and the server that it talks to.
struct Terminal {
    /// It ends before the server.
    background: Option<Child>,
    server: Server,
    nats: PathBuf,
    exported: BTreeMap<String, String>,
    /// The page's `tenants`.
    programs: Option<Programs>,
}

impl Terminal {
    async fn open(accounts: &str) -> Option<Self> {
        let nats = tools::nats()?;
        let server = Server::start(&Target::myelin(), &format!("{CONFIG}{accounts}")).await;
        Some(Self { background: None, server, nats, exported: BTreeMap::new(), programs: None })
    }

    /// Runs all shell blocks, and returns the output of the last command.
    async fn follow(&mut self, text: &str) -> String {
        let script = blocks(text, "sh").concat().replace("\\\n", "");
        let (mut lines, mut printed) = (script.lines().peekable(), String::new());
        assert!(lines.peek().is_some(), "no commands in {text}");
        while let Some(line) = lines.next() {
            let expected = Vec::from_iter(std::iter::from_fn(|| lines.next_if(|own| own.starts_with('#'))));
            if let Some(settings) = line.strip_prefix("export ") {
                let pairs = settings.split(' ').map(|setting| setting.split_once('=').unwrap());
                self.exported.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            } else if let Some(line) = line.strip_suffix(" &") {
                self.background = Some(self.command(line).stdout(Stdio::piped()).spawn().unwrap());
            } else if READS.iter().any(|start| line.starts_with(start)) {
                printed = recovers(line, async || self.run(line, &expected).await).await;
            } else {
                printed = self.run(line, &expected).await.unwrap_or_else(|output| panic!("{line}: {output}"));
            }
        }
        printed
    }

    async fn run(&self, line: &str, expected: &[&str]) -> Result<String, String> {
        let output = self.command(line).output().await.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let (mut parts, squeezed) = (expected.iter().flat_map(|own| own[1..].split('…')), squeeze(&printed));
        let rest = parts.try_fold(&*squeezed, |rest, part| Some(rest.split_once(&squeeze(part))?.1));
        let is_right = if expected.is_empty() { output.status.success() } else { rest.is_some() };
        if is_right { Ok(printed) } else { Err(printed) }
    }

    fn command(&self, line: &str) -> Command {
        let mut command;
        if let Some(words) = line.strip_prefix("tenants ") {
            command = self.programs.as_ref().unwrap().example("tenants", &self.server);
            command.args(words.split(' '));
        } else {
            command = Command::new("/bin/sh");
            command.arg("-c").arg(format!("{FUNCTIONS} {line}")).env_clear().env("HOME", self.server.dir());
            command.env("TOOL", &self.nats).env("BROKER", testkit::broker());
            command
                .env("NATS_URL", format!("nats://{}", self.server.client_addr()))
                .env("NATS_TIMEOUT", "60s");
        }
        command.envs(&self.exported).stdin(Stdio::null()).kill_on_drop(true);
        command
    }
}

/// Follows the guide up to its programs, and returns the rest.
async fn serve_tenants() -> Option<(Terminal, &'static str)> {
    let (start, rest) = TENANTS.split_once("\n## Submit jobs from a program").unwrap();
    let mut terminal = Terminal::open(blocks(start, "text")[0]).await?;
    terminal.follow(start).await;
    Some((terminal, rest))
}

async fn serve_tenants_in(language: Language) {
    let programs = Programs::install(language).await;
    let Some((mut terminal, rest)) = serve_tenants().await else { return };
    terminal.programs = Some(programs);
    terminal.follow(rest).await;
    let mut printed = BufReader::new(terminal.background.as_mut().unwrap().stdout.take().unwrap()).lines();
    for line in blocks(rest, "text")[0].lines() {
        assert_eq!(printed.next_line().await.unwrap().as_deref(), Some(line));
    }
    // SIGTERM lets the running job finish.
    terminal
        .follow("```sh\ntenants submit dyno 4 100\nmyelin jobs list jobs workers\n# jobs.dyno.4 running\n```")
        .await;
    let mut worker = terminal.background.take().unwrap();
    terminal.run(&format!("kill {}", worker.id().unwrap()), &[]).await.unwrap();
    assert_eq!(printed.next_line().await.unwrap().as_deref(), Some("jobs.dyno.4 from app: done"));
    assert!(worker.wait().await.unwrap().success());
    terminal.follow("```sh\nmyelin jobs list jobs workers\n# 0 jobs listed\n```").await;
}

/// The `ack_wait` and `backoff` of a consumer `workers` in seconds, and its `nak_policy`.
async fn retries(js: &mut JetStream, stream: &str) -> Value {
    let config = js.ok(&format!("CONSUMER.INFO.{stream}.workers"), Value::Null).await["config"].take();
    let seconds = |nanos: &Value| nanos.as_u64().unwrap() / 1_000_000_000;
    let backoff = Vec::from_iter(config["backoff"].as_array().unwrap().iter().map(seconds));
    json!([seconds(&config["ack_wait"]), backoff, config["nak_policy"]])
}

#[tokio::test]
async fn the_nats_cli_serves_many_tenants() {
    let Some((terminal, _)) = serve_tenants().await else { return };
    let mut js = JetStream::user(&terminal.server, "app", "app").await;
    assert_eq!(retries(&mut js, "jobs").await, json!([300, [1, 2], "backoff"]));
}

#[tokio::test]
#[ignore = "long"]
async fn long_go_serves_many_tenants() {
    serve_tenants_in(Language::Go).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_python_serves_many_tenants() {
    serve_tenants_in(Language::Python).await;
}

#[tokio::test]
#[ignore = "long"]
async fn long_javascript_serves_many_tenants() {
    serve_tenants_in(Language::JavaScript).await;
}

#[tokio::test]
async fn the_job_recipes_work() {
    let Some(mut terminal) = Terminal::open("").await else { return };
    let (retry, rest) = RECIPES.split_once("`nats consumer edit` refuses `--wait`").unwrap();
    let (others, permissions) = rest.split_once("\n## Give a worker minimal permissions").unwrap();
    let mut js = JetStream::connect(&terminal.server).await;
    assert!(terminal.follow(retry).await.contains("tries: 2"));
    assert_eq!(retries(&mut js, "mail").await, json!([60, [2, 4, 6, 8], "backoff"]));
    let edit = "nats consumer edit mail workers --force --wait 2m";
    terminal.run(edit, &["# do not support editing Ack Wait"]).await.unwrap();
    terminal.follow(others).await;
    assert_eq!(retries(&mut js, "mail").await, json!([120, [2, 4, 6, 8], "backoff"]));

    let mut terminal = Terminal::open(blocks(permissions, "text")[0]).await.unwrap();
    assert!(terminal.follow(permissions).await.contains("subj: jobs.1"));
}
