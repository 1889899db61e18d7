//! A command's arguments, output and exit code.

use std::fmt::Display;
use std::io::Write as _;
use std::process::ExitCode;

use clap::{ArgMatches, Command};

/// The help text, or a usage error.
#[derive(Debug)]
pub(crate) struct Usage {
    pub(crate) text: String,
    pub(crate) is_error: bool,
}

impl Usage {
    pub(crate) fn error(text: &str) -> Self {
        Self { text: format!("error: {text}"), is_error: true }
    }
}

pub(crate) fn parse_arguments(command: Command, arguments: &[String]) -> Result<ArgMatches, Usage> {
    command.try_get_matches_from(arguments).map_err(|error| match error.use_stderr() {
        true => Usage { text: hide_secrets(error.to_string(), arguments), is_error: true },
        false => Usage { text: error.to_string(), is_error: false },
    })
}

/// A usage error repeats the offending argument, which may be a URL with a password.
fn hide_secrets(text: String, arguments: &[String]) -> String {
    let secrets = arguments.iter().filter_map(|argument| Some(argument.rsplit_once('@')?.0));
    let secrets = secrets.map(|start| start.split_once("://").map_or(start, |(_, rest)| rest));
    secrets.filter(|secret| !secret.is_empty()).fold(text, |text, secret| text.replace(secret, "[hidden]"))
}

/// Runs a command if its arguments are valid. It exits with 1 for a failure, and 2 for a usage error.
pub(crate) fn run<T, E: Display>(
    options: Result<T, Usage>,
    work: impl AsyncFnOnce(&T) -> Result<(), E>,
) -> ExitCode {
    let execute = |options: T| {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
        let runtime = runtime.map_err(|error| format!("starting threads: {error}"))?;
        runtime.block_on(Box::pin(work(&options))).map_err(|error| error.to_string())
    };
    let (text, code) = match options.map(execute) {
        Ok(Ok(())) => return ExitCode::SUCCESS,
        Ok(Err(error)) => (format!("error: {error}"), 1),
        Err(usage) if usage.is_error => (usage.text, 2),
        Err(help) => {
            print(&help.text);
            return ExitCode::SUCCESS;
        }
    };
    print_note(&text);
    ExitCode::from(code)
}

/// Prints a line. A closed terminal does not stop the command.
pub(crate) fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Prints a line on standard error, where it does not disturb a program that reads the output.
pub(crate) fn print_note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
