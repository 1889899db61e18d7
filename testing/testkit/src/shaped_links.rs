//! Servers in network namespaces, joined pairwise by links of limited bandwidth.
//!
//! The test itself runs in a namespace of its own, with an unshaped link to each server. No namespace has a name or
//! a way out, and each ends with its last process, so nothing is left behind on the host.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failure here fails the test")]

use std::io::Read;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use crate::server::Builder;

/// Set for the copy of the test that runs in a namespace.
const INSIDE_VARIABLE: &str = "MYELIN_IN_NAMESPACE";
const ROUTE_PORT: u16 = 6222;

/// Whether the calling test is in its own network namespace. If not, this runs the test again in one and requires
/// that it passes there, or reports it as skipped where namespaces or `tc` are not available.
pub fn enter_namespace() -> bool {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        return true;
    }
    let test = std::thread::current().name().expect("a test's thread has its name").to_owned();
    let probe = "ip link add n0 type veth peer name n1 && tc qdisc add dev n0 root tbf rate 1mbit burst 8kb latency 1ms";
    if !Command::new("unshare")
        .args(["--net", "sh", "-c", probe])
        .status()
        .is_ok_and(|status| status.success())
    {
        crate::skip("needs root, iproute2, veth and tbf");
        return false;
    }
    let mut command = Command::new("unshare");
    command.arg("--net").arg(std::env::current_exe().unwrap()).env(INSIDE_VARIABLE, "1");
    // Its figures go to standard error. Its standard output would count as a second test.
    command.args(["--exact", &test, "--include-ignored", "--nocapture"]).stdout(Stdio::null());
    assert!(command.status().unwrap().success(), "the test failed in its network namespace");
    false
}

/// The namespaces of the servers. Create it only after [`enter_namespace`] has returned true.
pub struct ShapedLinks {
    /// A process per namespace, which ends when its standard input closes.
    holders: Vec<Child>,
}

impl ShapedLinks {
    /// Joins `size` namespaces by links that carry `megabits` per second in each direction.
    pub fn new(size: usize, megabits: u64) -> Self {
        assert!(std::env::var_os(INSIDE_VARIABLE).is_some(), "this would change the host's network");
        let links = Self { holders: (0..size).map(|_| hold_namespace()).collect() };
        let own = std::process::id();
        run(own, "ip link set lo up");
        for at in 0..size {
            let (pid, host) = (links.pid(at), client_host(at));
            run(own, &format!("ip link add n{at} type veth peer name test netns {pid}"));
            run(own, &format!("ip address add 10.0.{at}.1/24 dev n{at}"));
            run(own, &format!("ip link set n{at} up"));
            run(pid, &format!("ip address add {host}/24 dev test"));
            run(pid, "ip link set test up");
            run(pid, "ip link set lo up");
            for other in 0..at {
                run(
                    pid,
                    &format!("ip link add n{other} type veth peer name n{at} netns {}", links.pid(other)),
                );
                links.shape(at, other, megabits);
                links.shape(other, at, megabits);
            }
        }
        links
    }

    fn shape(&self, from: usize, to: usize, megabits: u64) {
        let pid = self.pid(from);
        run(pid, &format!("ip address add {} peer {} dev n{to}", route_host(from), route_host(to)));
        run(pid, &format!("ip link set n{to} up"));
        // The bucket holds a whole offloaded segment, and covers late timers on a busy machine.
        let burst_bytes = (megabits * 1000).max(80_000);
        run(
            pid,
            &format!("tc qdisc add dev n{to} root tbf rate {megabits}mbit burst {burst_bytes} latency 50ms"),
        );
    }

    fn pid(&self, at: usize) -> u32 {
        self.holders[at].id()
    }

    /// Places a server in namespace `at`, with its name and a `cluster` block added to `config`.
    pub fn place(&self, at: usize, builder: Builder, config: &str) -> Builder {
        let others = (0..self.holders.len()).filter(|other| *other != at);
        let routes =
            Vec::from_iter(others.map(|other| format!("'nats-route://{}:{ROUTE_PORT}'", route_host(other))));
        let (listen, routes) = (route_host(at), routes.join(", "));
        builder.in_namespace(self.pid(at), client_host(at)).config(format!(
            "server_name: n{at}\n{config}\ncluster {{ name: c1, listen: '{listen}:{ROUTE_PORT}', routes: [{routes}] }}\n"
        ))
    }

    /// The bytes that a namespace has received on its shaped links, including packet headers.
    pub fn received_bytes(&self, at: usize) -> u64 {
        let table = std::fs::read_to_string(format!("/proc/{}/net/dev", self.pid(at))).unwrap();
        let rows = table.lines().filter_map(|line| line.trim_start().strip_prefix('n')?.split_once(':'));
        rows.map(|(_, counters)| counters.split_whitespace().next().unwrap().parse::<u64>().unwrap()).sum()
    }
}

impl Drop for ShapedLinks {
    fn drop(&mut self) {
        for holder in &mut self.holders {
            // Waiting closes its standard input first.
            let _ = holder.wait();
        }
    }
}

fn client_host(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, at.try_into().unwrap(), 2)
}

fn route_host(at: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, at.try_into().unwrap(), 1)
}

fn hold_namespace() -> Child {
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut holder = command.spawn().unwrap();
    holder.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("a network namespace is created");
    holder
}

/// Runs a command in the network namespace of a process.
fn run(pid: u32, line: &str) {
    let status =
        Command::new("nsenter").arg(format!("--target={pid}")).arg("--net").args(line.split(' ')).status();
    assert!(status.unwrap().success(), "{line}");
}
