//! `myelin problems`: prints the response to `$JS.API.PROBLEMS`, and exits with 0 only if all is well.

use std::process::ExitCode;

use api::jetstream::health::{Problem, Problems, Severity, Totals};
use bytes::Bytes;
use clap::Command;
use serde::Deserialize as _;
use serde_json::Value;

use crate::command::arguments::flag;
use crate::command::output::{counted, printable, printable_json, size, table};
use crate::command::{self, ApiClient, Endpoint, SERVERS, Usage, print};
use crate::loader::Loader;

const ABOUT: &str = "Lists the problems of the user's account, worst first. A user of the system account gets those of \
all accounts. It exits with 0 only if everything was checked, and no problem is critical or a warning.";

struct Options {
    is_json: bool,
    endpoint: Endpoint,
}

/// Runs the command with the arguments after `problems`.
pub fn run(arguments: &[String], loader: &dyn Loader) -> ExitCode {
    command::run(parse(arguments), async |options| {
        execute(loader, options).await.map_err(|error| printable(&error))
    })
}

fn parse(arguments: &[String]) -> Result<Options, Usage> {
    let json = flag("json", "Prints the server's response");
    let definition =
        Command::new("myelin problems").no_binary_name(true).about(ABOUT).arg(json).args(SERVERS.arguments());
    let matches = command::parse_arguments(definition, arguments)?;
    Ok(Options { is_json: matches.get_flag("json"), endpoint: SERVERS.read_or_localhost(&matches) })
}

async fn execute(loader: &dyn Loader, options: &Options) -> Result<(), String> {
    let client = ApiClient::open(loader, &options.endpoint, "myelin problems", "server").await?;
    if !client.is_myelin() && !client.has_domain() {
        return Err("--server is not a Myelin server; use `nats server check` for it".to_owned());
    }
    let response: Value = client.request_with("PROBLEMS", None, Bytes::new()).await?;
    let answer = Problems::deserialize(&response).map_err(|error| format!("invalid response: {error}"))?;
    if options.is_json {
        print(&printable_json(&response));
    } else {
        report(&answer);
    }
    verdict(&answer)
}

fn report(Problems { totals, problems, .. }: &Problems) {
    let Totals { streams, consumers, messages, bytes, omitted, .. } = *totals;
    let found = match problems.len() as u64 + omitted {
        0 => "no problems".to_owned(),
        count => counted(count, "problem"),
    };
    print(&format!(
        "Checked {} and {}, with {} ({}), and found {found}.",
        counted(streams, "stream"),
        counted(consumers, "consumer"),
        counted(messages, "message"),
        size(bytes),
    ));
    table(["SEVERITY", "KIND", "WHERE", "DETAIL"], problems.iter().map(row).collect());
    if omitted > 0 {
        print(&format!("\nThe response has no room for {omitted} of them."));
    }
}

fn row(Problem { severity, kind, account, stream, consumer, detail }: &Problem) -> [String; 4] {
    let names = [account, stream, consumer].into_iter().filter(|name| !name.is_empty());
    let place = Vec::from_iter(names.map(String::as_str)).join("/");
    [
        severity.to_string(),
        kind.to_string(),
        if place.is_empty() { "-".into() } else { place },
        detail.clone(),
    ]
}

/// Fails unless the answer shows that all is well.
fn verdict(answer: &Problems) -> Result<(), String> {
    let count = |severity| answer.problems.iter().filter(|own| own.severity == severity).count() as u64;
    let findings = [(Severity::Critical, "critical problem"), (Severity::Warning, "warning")];
    let findings = findings.into_iter().filter(|(severity, _)| count(*severity) > 0);
    let mut reasons = Vec::from_iter(findings.map(|(severity, noun)| counted(count(severity), noun)));
    if !answer.complete {
        reasons.push("not everything was checked, or the user may not see it".to_owned());
    }
    if reasons.is_empty() { Ok(()) } else { Err(reasons.join("; ")) }
}
