//! The server's program: reads the command line, then runs, tests a file, or signals another process.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use broker::base::{COMPATIBLE_VERSION, VERSION, clock, logging};
use broker::cli_loader::FileLoader;
use broker::jetstream::Backup;
use broker::server::reload::{self, ReloadError};
use broker::server::signals::Signals;
use broker::server::{Loaded, Server, files, health_check, signal_sender};
use config::Diagnostic;
use config::flags::{self, Action, CommandLine};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

// jemalloc has no background thread on macOS.
#[cfg(target_os = "linux")]
mod allocator;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod name_service;

/// The exit code of `--test_reload` for a valid file that needs a restart.
const NEEDS_RESTART: u8 = 3;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    name_service::use_built_in_sources();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.first().map(String::as_str) {
        Some("backup") => return cli::backup_command::run(&arguments[1..], &FileLoader),
        Some("dead-letters") => return cli::dead_letters::run(&arguments[1..], &FileLoader),
        Some("jobs") => return cli::jobs::run(&arguments[1..], &FileLoader),
        Some("migrate") => return cli::migrate::run(&arguments[1..], &FileLoader),
        Some("problems") => return cli::problems::run(&arguments[1..], &FileLoader),
        Some("request") => return cli::request::run(&arguments[1..], &FileLoader),
        Some("set-aside") => return cli::set_aside::run(&arguments[1..], &FileLoader),
        _ => {}
    }
    let program = files::program();
    let command = match flags::parse_args(&arguments) {
        Ok(command) => command,
        Err(e) => {
            say(&format!("{program}: {e}\n{}", flags::usage(&program)));
            return ExitCode::from(2);
        }
    };
    match &command.action {
        Action::Version => {
            let commit =
                option_env!("MYELIN_COMMIT").map(|commit| format!(" commit {commit}")).unwrap_or_default();
            print(&format!("{program}: v{COMPATIBLE_VERSION} (Myelin {VERSION}){commit}"))
        }
        Action::Help => print(&flags::usage(&program)),
        Action::HelpTls => print(&flags::help_tls(&program)),
        Action::Signal { command, target } => {
            if let Err(e) = signal_sender::send(*command, target.as_deref(), &program) {
                return fail(&format!("{program}: {e}"));
            }
            ExitCode::SUCCESS
        }
        Action::HealthCheck(url) => match health_check::run(url) {
            Ok(body) => print(&body),
            Err(e) => fail(&format!("{program}: {url}: {e}")),
        },
        Action::Test | Action::TestReload(_) => test(&program, command),
        Action::Run => run(&program, command),
    }
}

/// Checks a configuration file.
fn test(program: &str, command: CommandLine) -> ExitCode {
    let Some(path) = command.config_file.clone() else {
        return fail(&format!("{program}: -t checks a configuration file: name one with -c"));
    };
    match Loaded::read(Some(path.clone()), command.overrides) {
        Ok((loaded, warnings)) => {
            report(program, &warnings);
            if let Err(e) = loaded.check_tls() {
                return fail(&format!("{program}: {path}: {e}"));
            }
            if let Err(e) = Backup::default().prepare(&loaded.options) {
                return fail(&format!("{program}: {path}: {e}"));
            }
            // A running server outlasts its operator's JWT, and can still reload.
            if matches!(command.action, Action::Test)
                && let Err(e) = loaded.options.trust.check_period(None, clock::unix_seconds())
            {
                return fail(&format!("{program}: {path}: {e}"));
            }
            let digest = loaded.digest.as_deref().unwrap_or_default();
            say(&format!("{program}: configuration file {path} is valid ({digest})"));
            match &command.action {
                Action::TestReload(next) => test_reload(program, loaded, next),
                _ => ExitCode::SUCCESS,
            }
        }
        Err(errors) => {
            report(program, &errors);
            ExitCode::FAILURE
        }
    }
}

/// Checks whether a server that runs with `current` could reload the file at `path`.
fn test_reload(program: &str, current: Loaded, path: &str) -> ExitCode {
    let (next, warnings) = match Loaded::read(Some(path.to_owned()), current.overrides) {
        Ok(read) => read,
        Err(errors) => {
            report(program, &errors);
            return ExitCode::FAILURE;
        }
    };
    report(program, &warnings);
    match reload::test(&current.options, next.options) {
        Ok(()) => {
            say(&format!("{program}: configuration file {path} can be reloaded"));
            ExitCode::SUCCESS
        }
        Err(e @ ReloadError::NotSupported(_)) => {
            say(&format!("{program}: {e}"));
            ExitCode::from(NEEDS_RESTART)
        }
        Err(e) => fail(&format!("{program}: {path}: {e}")),
    }
}

fn run(program: &str, command: CommandLine) -> ExitCode {
    let (loaded, warnings) = match Loaded::read(command.config_file, command.overrides) {
        Ok(loaded) => loaded,
        Err(errors) => {
            report(program, &errors);
            return ExitCode::FAILURE;
        }
    };
    match logging::prepare(&loaded.options.logging).map(logging::Prepared::start) {
        Ok(Ok(())) => {}
        Ok(Err(e)) => return fail(&format!("{program}: starting the log: {e}")),
        Err(e) => return fail(&format!("{program}: {e}")),
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    raise_open_files();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => return fail(&format!("{program}: starting threads: {e}")),
    };
    let code = runtime.block_on(serve(program, loaded));
    logging::flush();
    code
}

/// Each connection and each busy stream takes a descriptor, and the soft limit is 1,024 in most places.
fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // macOS has no hard limit, but may refuse a soft one above OPEN_MAX.
    const OPEN_MAX: u64 = 10_240;
    let current = limit.maximum.or_else(|| limit.current.map(|current| current.max(OPEN_MAX)));
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, ..limit }) {
        tracing::warn!("Cannot raise the open file limit to the hard limit: {error}");
    }
}

async fn serve(program: &str, loaded: Loaded) -> ExitCode {
    let signals = match Signals::catch() {
        Ok(signals) => signals,
        Err(e) => return fail(&format!("{program}: catching signals: {e}")),
    };
    tracing::info!("Starting {program}");
    let server: Arc<Server> = match Server::start(loaded).await {
        Ok(server) => server,
        Err(e) => {
            tracing::error!("{e}");
            return fail(&format!("{program}: {e}"));
        }
    };
    tracing::info!("Server is ready");
    // Scripts treat these files as a readiness signal, and may then read the log.
    logging::flush();
    match files::Written::write(&server) {
        Ok(files) => *server.files.lock() = files,
        Err(e) => tracing::error!("{e}"),
    }
    signals.handle(Arc::clone(&server)).await;
    server.shut_down().await;
    *server.files.lock() = files::Written::default();
    ExitCode::SUCCESS
}

fn report(program: &str, diagnostics: &[Diagnostic]) {
    for diagnostic in diagnostics {
        say(&format!("{program}: {diagnostic}"));
    }
}

fn fail(text: &str) -> ExitCode {
    logging::flush();
    say(text);
    ExitCode::FAILURE
}

// A closed terminal is not an error.
fn say(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}

fn print(text: &str) -> ExitCode {
    let _ = writeln!(std::io::stdout(), "{text}");
    ExitCode::SUCCESS
}
