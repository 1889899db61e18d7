//! Counts the wake-ups and system calls of servers. Unlike their CPU time, these hardly depend on the machine.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Context, Result, ensure};

use crate::measure::{Measure, Processes, Unit};

/// Set by `--system-calls`. Counting them needs `perf` and root, and makes each one slower.
pub(crate) static COUNTS_SYSTEM_CALLS: AtomicBool = AtomicBool::new(false);

/// What the servers have asked of the kernel during a step.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KernelWork {
    wake_ups: u64,
    system_calls: Option<u64>,
}

impl KernelWork {
    /// Counts during `work`.
    pub(crate) fn during<T>(processes: Processes, work: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let perf = COUNTS_SYSTEM_CALLS.load(Relaxed).then(|| start_perf(processes)).transpose()?;
        let before = wake_ups(processes)?;
        let result = work();
        let after = wake_ups(processes);
        let system_calls = perf.map(finish_perf).transpose()?;
        Ok((result?, Self { wake_ups: after?.saturating_sub(before), system_calls }))
    }

    /// The counts per operation.
    pub(crate) fn each(self, operations: u64) -> Vec<Measure> {
        let counts = [("wake-ups each", Some(self.wake_ups)), ("system calls each", self.system_calls)];
        let measure = |(name, count): (_, Option<u64>)| {
            Some(Measure { name, unit: Unit::Count, value: count? as f64 / operations as f64 })
        };
        counts.into_iter().filter_map(measure).collect()
    }
}

/// How often the threads have slept. Those that have ended are missing.
fn wake_ups(processes: Processes) -> Result<u64> {
    let mut sum = 0;
    for id in processes.ids() {
        for thread in fs::read_dir(format!("/proc/{id}/task"))? {
            // A thread may end after the listing.
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            sum += count.map_or(Ok(0), |count| count.trim().parse())?;
        }
    }
    Ok(sum)
}

/// `perf` counts for as long as its command runs, which ends with its input.
fn start_perf(processes: Processes) -> Result<Child> {
    let ids = Vec::from_iter(processes.ids().map(|id| id.to_string())).join(",");
    let mut perf = Command::new("perf")
        .args(["stat", "-x,", "-e", "raw_syscalls:sys_enter", "-p", &ids, "--", "sh", "-c", "echo; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot start `perf`: install it, or omit --system-calls")?;
    BufReader::new(perf.stdout.as_mut().context("no pipe")?).read_line(&mut String::new())?;
    Ok(perf)
}

fn finish_perf(perf: Child) -> Result<u64> {
    let output = perf.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`perf` has failed; it needs root: {text}");
    let count = text.lines().find_map(|line| line.split_once(',')?.0.parse().ok());
    count.with_context(|| format!("`perf` has counted nothing: {text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_is_a_wake_up() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (mut input, mut output) =
            (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        let state = format!("/proc/{}/status", child.id());
        let await_blocked = || while !fs::read_to_string(&state).unwrap().contains("(sleeping)") {};
        let mut exchange = || {
            std::io::Write::write_all(&mut input, b"\n")?;
            output.read_line(&mut String::new())?;
            await_blocked();
            Ok(())
        };
        exchange().unwrap();
        let (_, work) =
            KernelWork::during(Processes::of([child.id()]), || (0..50).try_for_each(|_| exchange())).unwrap();
        assert!((49..=60).contains(&work.wake_ups), "{work:?}");
        drop(input);
        child.wait().unwrap();
    }
}
