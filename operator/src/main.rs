//! `myelin-operator`: reads the command line, becomes leader, runs the controllers until it is told to stop.

use std::io::{Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use futures::FutureExt;
use futures::future::Shared;
use kube::{Client, Config};
use operator::cluster::controller;
use operator::context::Context;
use operator::kubernetes::election::Election;
use operator::kubernetes::leader::Elector;
use operator::metrics::Metrics;
use operator::settings::{self, Command, Settings};
use operator::{autoscaler, backup, convert, external_metrics, jetstream, telemetry, uninstall};
use tokio::signal::unix::{SignalKind, signal};

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[path = "../../broker/src/name_service.rs"]
mod name_service;

/// Pause between attempts to reach the API server at the start.
const CONNECT_RETRY: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    name_service::use_built_in_sources();
    match run().await {
        Ok(code) => code,
        Err(error) => {
            #[expect(
                clippy::print_stderr,
                reason = "the last words of a process whose logging may not have started"
            )]
            {
                eprintln!("myelin-operator: {error:#}");
            }
            ExitCode::FAILURE
        }
    }
}

async fn run() -> anyhow::Result<ExitCode> {
    match settings::parse(std::env::args().skip(1), |name| std::env::var(name).ok())
        .unwrap_or_else(|error| error.exit())
    {
        Command::Uninstall { settings, release_finalizers } => {
            uninstall::run(Client::try_default().await?, &settings, release_finalizers).await?;
            Ok(ExitCode::SUCCESS)
        }
        Command::Convert { values, name } => convert_values(values.as_deref(), &name),
        Command::Run(settings) => {
            telemetry::start_logging(&settings.log_level)?;
            operate(settings).await
        }
    }
}

/// Prints the manifest, and the notes to standard error. Fails if the manifest has to be edited.
fn convert_values(file: Option<&Path>, name: &str) -> anyhow::Result<ExitCode> {
    let mut bytes = Vec::new();
    match file {
        Some(path) => {
            bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        }
        None => _ = std::io::stdin().read_to_end(&mut bytes).context("cannot read standard input")?,
    }
    let conversion = convert::convert(bytes, name)?;
    std::io::stdout().write_all(conversion.manifest()?.as_bytes())?;
    for note in &conversion.notes {
        writeln!(std::io::stderr(), "{note}")?;
    }
    match conversion.problem {
        Some(problem) => anyhow::bail!("edit the NatsCluster before you apply it: {problem}"),
        None => Ok(ExitCode::SUCCESS),
    }
}

async fn operate(mut settings: Settings) -> anyhow::Result<ExitCode> {
    let stop = stop_signal()?;
    let metrics = Metrics::new()?;
    let ready = Arc::new(AtomicBool::new(false));
    let address = telemetry::serve(settings.metrics_addr, metrics.clone(), Arc::clone(&ready)).await?;
    tracing::info!(%address, version = env!("CARGO_PKG_VERSION"), "serving metrics and health");
    let config = Config::infer().await?;
    let client = operator::kubernetes::client::connect(config.clone())?;
    tokio::select! {
        openshift = reach(&client) => settings.openshift = settings.openshift.or(Some(openshift)),
        () = stop.clone() => return Ok(ExitCode::SUCCESS),
    }
    let context = Arc::new(Context::new(client, settings, metrics, None));
    let settings = &context.settings;
    // Values can be read by all replicas, whoever leads.
    if let Some(address) = settings.external_metrics_addr {
        let address = external_metrics::start(Arc::clone(&context), address).await?;
        tracing::info!(%address, "serving external metrics");
    }
    // A standby is ready too, or a rolling update of the operator would wait for ever.
    ready.store(true, Ordering::Relaxed);

    if !settings.leader_elect {
        context.metrics.leader.set(1);
        controllers(Arc::clone(&context), stop).await;
        return Ok(ExitCode::SUCCESS);
    }
    let mut election = Election::start(config, |client| {
        Elector::new(client, &settings.pod_namespace, &settings.pod_name, settings.pod_uid.as_deref())
            .for_class(&settings.controller_class)
            .watching(&settings.watch_namespaces)
    })?;
    tokio::select! {
        won = election.won() => anyhow::ensure!(won, "leader election ended unexpectedly"),
        () = stop.clone() => return Ok(ExitCode::SUCCESS),
    }
    tracing::info!("acquired leadership");
    context.metrics.leader.set(1);
    let lost = tokio::select! {
        () = controllers(Arc::clone(&context), stop) => false,
        () = election.lost() => true,
    };
    if lost {
        tracing::error!("leadership was lost");
        return Ok(ExitCode::FAILURE);
    }
    election.resign().await;
    Ok(ExitCode::SUCCESS)
}

/// Runs all controllers until they are told to stop.
async fn controllers<F>(context: Arc<Context>, stop: Shared<F>)
where
    F: Future<Output = ()> + Send + Sync + 'static,
{
    let streams = async {
        if context.settings.jetstream_kinds {
            jetstream::controller::run(Arc::clone(&context), stop.clone()).await;
        }
    };
    let workers = autoscaler::controller::run(Arc::clone(&context), stop.clone());
    let backups = backup::controller::run(Arc::clone(&context), stop.clone());
    tokio::join!(controller::run(Arc::clone(&context), stop.clone()), streams, workers, backups);
}

/// Waits until the API server answers. Returns whether it is OpenShift's.
async fn reach(client: &Client) -> bool {
    loop {
        match client.list_api_groups().await {
            Ok(list) => return list.groups.iter().any(|group| group.name == "security.openshift.io"),
            Err(error) => tracing::warn!(
                error = operator::error::describe(&error),
                "waiting for the Kubernetes API server"
            ),
        }
        tokio::time::sleep(CONNECT_RETRY).await;
    }
}

/// Completes when the process is told to stop.
fn stop_signal() -> anyhow::Result<Shared<impl Future<Output = ()> + Send + Sync + 'static>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let wait = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
    };
    Ok(wait.shared())
}
