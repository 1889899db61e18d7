//! Runs `myelin backup`.

use std::process::Stdio;
use std::time::Duration;

use testkit::s3::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY};
use testkit::{Server, Signal, within};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::assert_no_secret;

const RUN_WITHIN: Duration = Duration::from_secs(180);

/// A running command. Dropping it kills it.
pub(super) struct Run {
    child: Child,
    stdout: BufReader<ChildStdout>,
    output: String,
}

impl Run {
    pub(super) fn start(arguments: &[&str], env: &[(&str, &str)]) -> Self {
        let mut command = Command::new(testkit::broker());
        command.arg("backup").args(arguments).env_clear().envs(env.iter().copied());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().unwrap();
        Self { stdout: BufReader::new(child.stdout.take().unwrap()), child, output: String::new() }
    }

    /// As the system user of a server.
    pub(super) fn online(server: &Server, arguments: &[&str]) -> Self {
        Self::start(
            arguments,
            &[("MYELIN_BACKUP_SERVER", &format!("nats://sys:sys@{}", server.client_addr()))],
        )
    }

    /// With the bucket in flags and the keys in the environment.
    pub(super) fn offline(endpoint: &str, arguments: &[&str]) -> Self {
        let url = format!("s3://{BUCKET}/nats");
        let env = [("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY)];
        Self::start(&[arguments, &["--url", &url, "--endpoint", endpoint]].concat(), &env)
    }

    async fn read_line(&mut self) -> bool {
        let what = format!("more output after:\n{}", self.output);
        within(RUN_WITHIN, &what, self.stdout.read_line(&mut self.output)).await.unwrap() > 0
    }

    pub(super) async fn await_output(&mut self, text: &str) {
        while !self.output.contains(text) {
            assert!(self.read_line().await, "no {text:?} in:\n{}", self.finish().await.1);
        }
    }

    pub(super) fn interrupt(&self) {
        let pid = rustix::process::Pid::from_raw(self.child.id().unwrap() as i32).unwrap();
        rustix::process::kill_process(pid, Signal::INT).unwrap();
    }

    async fn finish(&mut self) -> (Option<i32>, String) {
        while self.read_line().await {}
        self.child.stderr.take().unwrap().read_to_string(&mut self.output).await.unwrap();
        (self.child.wait().await.unwrap().code(), self.output.clone())
    }

    /// Waits for this exit code, and returns all output.
    pub(super) async fn expect(mut self, code: i32) -> String {
        let (actual, output) = self.finish().await;
        eprintln!("{output}");
        assert_eq!(actual, Some(code), "{output}");
        assert_no_secret(&output);
        output
    }
}
