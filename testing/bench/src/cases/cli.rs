//! Load from the official CLI: one `nats bench pub` and one `nats bench sub`, which may fall behind freely.

use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::{SUBJECT, Settings};
use crate::client::PATIENCE;
use crate::cluster::poll;
use crate::measure::{Measure, Meter, Target, Unit, memory_at_end, page_faults};

/// The CLI sends a fixed number of messages: this many mebibytes for each second of `--seconds`.
const MEBIBYTES_PER_SECOND: f64 = 256.0;

pub(super) fn run(target: Target, settings: &Settings, size: usize) -> Result<Vec<Measure>> {
    let mebibytes = MEBIBYTES_PER_SECOND * settings.duration.as_secs_f64();
    let count = (mebibytes * f64::from(1 << 20) / size as f64).ceil() as u64;
    // The subscriber also receives the probe that finds it.
    let subscriber = Cli::start(target, "sub", size, count + 1)?;
    await_subscriber(target)?;

    let faults = target.process.map(page_faults).transpose()?;
    let meter = Meter::start(target)?;
    Cli::start(target, "pub", size, count)?.finish(settings)?;
    subscriber.finish(settings)?;
    let mut measures = meter.finish(count)?;
    // The generator is another process here.
    measures.retain(|measure| !measure.name.starts_with("generator"));
    if let Some((process, before)) = target.process.zip(faults) {
        let value = (page_faults(process)? - before) as f64 / mebibytes;
        measures.push(Measure { name: "page faults per MiB", unit: Unit::Count, value });
    }
    measures.extend(memory_at_end(target)?);
    Ok(measures)
}

/// Publishes an empty request until the server no longer answers "no responders".
fn await_subscriber(target: Target) -> Result<()> {
    let mut stream = TcpStream::connect(target.address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let options = r#"{"verbose":false,"headers":true,"no_responders":true}"#;
    write!(stream, "CONNECT {options}\r\nSUB probe 1\r\n")?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    poll(PATIENCE, || {
        stream.write_all(format!("PUB {SUBJECT} probe 0\r\n\r\nPING\r\n").as_bytes())?;
        let mut is_subscribed = true;
        loop {
            match lines.next().context("the server closed the connection")?? {
                line if line == "PONG" => break,
                line => is_subscribed &= !line.starts_with("NATS/1.0 503"),
            }
        }
        ensure!(is_subscribed, "`nats bench sub` has not subscribed");
        Ok(())
    })
}

/// A running `nats bench` command. Dropping it ends the process.
struct Cli {
    verb: &'static str,
    child: Child,
    errors: std::fs::File,
}

impl Cli {
    fn start(target: Target, verb: &'static str, size: usize, count: u64) -> Result<Self> {
        let errors = tempfile::tempfile()?;
        let child = Command::new("nats")
            .args(["--no-context", "bench", verb, SUBJECT, "--no-progress"])
            .args([
                format!("--server={}", target.address),
                format!("--size={size}"),
                format!("--msgs={count}"),
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(errors.try_clone()?)
            .spawn()
            .context("cannot start `nats`: the cli-* cases need the NATS CLI on PATH")?;
        Ok(Self { verb, child, errors })
    }

    fn finish(mut self, settings: &Settings) -> Result<()> {
        let verb = self.verb;
        let status = poll(PATIENCE + 10 * settings.duration, || {
            self.child.try_wait()?.with_context(|| format!("`nats bench {verb}` has not finished"))
        })?;
        let mut errors = String::new();
        self.errors.rewind()?;
        self.errors.read_to_string(&mut errors)?;
        ensure!(status.success(), "`nats bench {verb}` failed ({status}): {errors}");
        Ok(())
    }
}

impl Drop for Cli {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
