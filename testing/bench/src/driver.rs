//! Runs the steps of `bench-driver`, the load generator on the official Go client, and measures the servers meanwhile.
//!
//! `driver/main.go` describes the exchange. The driver bounds its own waits, so reads from it need no timeout.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::SocketAddr;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::Value;

use crate::kernel_work::KernelWork;
use crate::measure::{Measure, Processes, Unit, cpu_time, percentile};

const PROGRAM: &str = "bench-driver";
const MEBIBYTE: f64 = 1_048_576.0;

/// A running step. Dropping it ends the process.
pub(crate) struct Driver {
    step: String,
    child: Child,
    commands: ChildStdin,
    replies: BufReader<ChildStdout>,
    errors: File,
}

/// The measured part of a step.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    pub(crate) elapsed: Duration,
    pub(crate) server_cpu: Duration,
    kernel_work: KernelWork,
    /// Nanoseconds, sorted.
    latencies: Vec<u64>,
}

impl Driver {
    /// Starts a step, given with its flags, and waits until it is ready.
    pub(crate) fn start(servers: &[SocketAddr], step: &str) -> Result<Self> {
        let errors = tempfile::tempfile()?;
        let servers: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
        let mut child = Command::new(PROGRAM)
            .args(step.split_ascii_whitespace())
            .args(["-servers", &servers.join(",")])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.try_clone()?)
            .spawn()
            .with_context(|| {
                format!("cannot start `{PROGRAM}`: build it with `go -C testing/bench/driver build` and put it on PATH")
            })?;
        let (commands, replies) = child.stdin.take().zip(child.stdout.take()).context("no pipes")?;
        let mut driver =
            Self { step: step.to_owned(), child, commands, replies: BufReader::new(replies), errors };
        driver.await_ready()?;
        Ok(driver)
    }

    /// Waits until the step is ready for a measured part.
    pub(crate) fn await_ready(&mut self) -> Result<()> {
        let line = self.reply()?;
        ensure!(line == "ready\n", "`{PROGRAM} {}` printed {line}", self.step);
        Ok(())
    }

    /// Runs the measured part, and counts the work of these processes.
    pub(crate) fn measure(&mut self, processes: Processes) -> Result<Outcome> {
        let before = cpu_time(processes)?;
        let (outcome, kernel_work) =
            KernelWork::during(processes, || self.proceed().and_then(|()| self.outcome()))?;
        Ok(Outcome { server_cpu: cpu_time(processes)?.saturating_sub(before), kernel_work, ..outcome })
    }

    /// Sends the line that the step is waiting for.
    pub(crate) fn proceed(&mut self) -> Result<()> {
        self.commands.write_all(b"\n").map_err(|_| self.failure())
    }

    /// Waits for the end of the measured part. The outcome has no CPU time.
    pub(crate) fn outcome(&mut self) -> Result<Outcome> {
        let result: Value = serde_json::from_str(&self.reply()?)?;
        let number = |name| result[name].as_u64().with_context(|| format!("the result has no {name}"));
        let latencies = result["latencies_ns"].as_array().into_iter().flatten();
        let mut latencies: Vec<u64> = latencies.filter_map(Value::as_u64).collect();
        latencies.sort_unstable();
        let elapsed = Duration::from_nanos(number("elapsed_ns")?);
        let (count, bytes) = (number("count")?, number("bytes")?);
        Ok(Outcome {
            count,
            bytes,
            elapsed,
            server_cpu: Duration::ZERO,
            kernel_work: KernelWork::default(),
            latencies,
        })
    }

    /// Lets the step run its final checks.
    pub(crate) fn finish(mut self) -> Result<()> {
        self.proceed()?;
        if self.child.wait()?.success() { Ok(()) } else { Err(self.failure()) }
    }

    fn reply(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.replies.read_line(&mut line)? == 0 {
            return Err(self.failure());
        }
        Ok(line)
    }

    /// The error of a step that has exited.
    fn failure(&mut self) -> anyhow::Error {
        let mut errors = String::new();
        match self.errors.rewind().and_then(|()| self.errors.read_to_string(&mut errors)) {
            Ok(_) => anyhow!("`{PROGRAM} {}` failed: {}", self.step, errors.trim_end()),
            Err(error) => anyhow!("`{PROGRAM} {}` failed, and its output is unreadable: {error}", self.step),
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // Both calls fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Outcome {
    /// Operations per second and CPU time per operation, under these names.
    pub(crate) fn per_operation(&self, rate: &'static str, cpu: &'static str) -> [Measure; 2] {
        let value = self.count as f64 / self.elapsed.as_secs_f64();
        [Measure { name: rate, unit: Unit::PerSecond, value }, self.cpu_each(cpu)]
    }

    /// The rate, and the CPU time, wake-ups and system calls per operation.
    pub(crate) fn costs(&self) -> Vec<Measure> {
        [self.per_operation("rate", "CPU each").to_vec(), self.kernel_work.each(self.count)].concat()
    }

    /// CPU time per operation.
    pub(crate) fn cpu_each(&self, name: &'static str) -> Measure {
        let value = self.server_cpu.as_nanos() as f64 / self.count as f64;
        Measure { name, unit: Unit::Nanoseconds, value }
    }

    /// Bytes per second and CPU time per MiB, under these names.
    pub(crate) fn per_byte(&self, rate: &'static str, cpu: &'static str) -> [Measure; 2] {
        let value = self.server_cpu.as_nanos() as f64 / (self.bytes as f64 / MEBIBYTE);
        [
            Measure { name: rate, unit: Unit::BytesPerSecond, value: self.bytes_per_second() },
            Measure { name: cpu, unit: Unit::Nanoseconds, value },
        ]
    }

    /// The payload throughput.
    pub(crate) fn bytes_per_second(&self) -> f64 {
        self.bytes as f64 / self.elapsed.as_secs_f64()
    }

    /// The longest of the step's latencies.
    pub(crate) fn latency_max(&self) -> Result<Duration> {
        self.latencies.last().copied().map(Duration::from_nanos).context("the step measured no latency")
    }

    /// The percentiles of an open-loop step.
    pub(crate) fn latencies(&self) -> Result<Vec<Measure>> {
        let measure = |(name, share)| {
            let value = percentile(&self.latencies, share).context("the step measured no latency")? as f64;
            Ok(Measure { name, unit: Unit::Nanoseconds, value })
        };
        let shares = [("latency p50", 0.5), ("latency p99", 0.99), ("latency p99.9", 0.999)];
        shares.into_iter().map(measure).collect()
    }
}
