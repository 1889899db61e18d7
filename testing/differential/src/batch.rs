//! Runs sequences side by side on one set of new servers. Each has its own accounts, and all are disturbed together.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::join_all;
use testkit::jetstream_cluster::JetStreamCluster;
use testkit::{Builder, Server, Target, Wire};

use crate::command;
use crate::comparison::{Comparison, Difference, Outcome};
use crate::mode::Mode;
use crate::session::{PASSWORD, Session, url};
use crate::step::{ACCOUNTS, Origin, Step};
use crate::traffic::{self, Traffic};
use crate::view::View;

const SYSTEM_USER: &str = "sys";

#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    pub(crate) mode: Mode,
    pub(crate) myelin: &'a Target,
    /// nats-server or the last release if the mode uses it, and otherwise Myelin.
    pub(crate) other: &'a Target,
    pub(crate) patience: Duration,
}

enum Tested {
    Single(Box<Server>),
    Cluster(JetStreamCluster),
}

impl Tested {
    fn entry(&self) -> &Server {
        match self {
            Self::Single(server) => server,
            Self::Cluster(cluster) => &cluster[0],
        }
    }
}

impl Setup<'_> {
    pub(crate) async fn run(self, sequences: &[Vec<Step>]) -> Vec<Outcome> {
        let config = config(sequences.len());
        let (first, expected) = match self.mode {
            Mode::Migrate => (self.other, self.myelin),
            Mode::Rollback | Mode::Finalize => (self.other, self.other),
            _ => (self.myelin, self.other),
        };
        let mut expected = Server::start(expected, &config).await;
        let mut tested = self.start_tested(first, &config).await;
        let mut comparisons = join_all(sequences.iter().enumerate().map(async |(slot, steps)| Comparison {
            mode: self.mode,
            patience: self.patience,
            remaining: steps.iter(),
            tested: connect(tested.entry(), slot).await,
            expected: connect(&expected, slot).await,
            view: View::default(),
            outcome: Outcome::default(),
        }))
        .await;
        let mut running = Vec::from_iter(&mut comparisons);
        for round in 0.. {
            let advanced = running.into_iter().map(async |one| one.advance().await.then_some(one));
            running = join_all(advanced).await.into_iter().flatten().collect();
            if running.is_empty() {
                break;
            }
            let former = self.disturb_under_traffic(&mut tested, &mut running, &config, round).await;
            if self.mode.loses_memory() {
                expected.stop().await;
                expected.restart().await;
            }
            join_all(running.iter_mut().map(async |one| {
                let moved = self.move_streams(one, former.as_ref(), tested.entry()).await;
                if let Err(error) = moved {
                    one.outcome.difference = Some(Difference::failure("tested", &error));
                }
                // A stepdown has to keep the waiting pull requests.
                for account in (0..ACCOUNTS).filter(|_| self.mode != Mode::Stepdown) {
                    one.tested[account].reconnect(tested.entry()).await;
                    one.expected[account].reconnect(&expected).await;
                }
            }))
            .await;
        }
        comparisons.into_iter().map(|comparison| comparison.outcome).collect()
    }

    async fn start_tested(self, target: &Target, config: &str) -> Tested {
        let listeners = if self.mode.is_disturbed_in_place() { traffic::LISTENERS } else { "" };
        match self.mode.replicas() {
            // MQTT needs a server name.
            1 => {
                let server = Builder::new(target).config(format!("server_name: n0\n{config}{listeners}"));
                Tested::Single(Box::new(server.monitoring().start().await))
            }
            size => Tested::Cluster(
                JetStreamCluster::start_with(target, size, |_| format!("{config}{listeners}")).await,
            ),
        }
    }

    /// A broken promise is a difference of each sequence whose disturbance names that origin.
    async fn disturb_under_traffic(
        self,
        tested: &mut Tested,
        running: &mut [&mut Comparison<'_>],
        config: &str,
        round: usize,
    ) -> Option<Server> {
        let names = |one: &Comparison<'_>, origin: Origin| {
            self.mode.is_disturbed_in_place()
                && one.outcome.steps.last().is_some_and(|step| step.has(origin.name()))
        };
        let origins = Origin::ALL.into_iter().filter(|origin| running.iter().any(|one| names(one, *origin)));
        let traffic = Traffic::new(self.mode, origins.collect(), tested.entry(), round).await;
        let disturbed = Box::pin(async {
            let begun = traffic.begin(tested.entry()).await;
            let former = self.disturb_servers(tested, config, round).await;
            (former, traffic.check(tested.entry(), begun).await)
        });
        let (former, broken) = traffic.during(disturbed).await;
        for one in running {
            let error = broken.iter().find(|(origin, _)| names(one, **origin));
            one.outcome.difference = error.map(|(_, error)| Difference::failure("tested", error));
        }
        former
    }

    /// Returns the former server, if a new one has replaced it.
    async fn disturb_servers(self, tested: &mut Tested, config: &str, round: usize) -> Option<Server> {
        match (self.mode, tested) {
            (Mode::Restart, Tested::Single(server)) => {
                server.stop().await;
                server.restart().await;
            }
            (Mode::Memory, Tested::Single(server)) => {
                await_recorded_durables(server).await;
                server.kill().await;
                server.restart().await;
            }
            (Mode::Finalize, Tested::Single(server)) => {
                if round > 0 {
                    finalize(server).await;
                }
                server.stop().await;
                server.restart_as(self.myelin).await;
            }
            (Mode::Rollback, Tested::Cluster(cluster)) => {
                let target = if round == 0 { self.myelin } else { self.other };
                cluster.upgrade(0..cluster.servers().len(), target).await;
            }
            (Mode::Restore | Mode::Migrate, Tested::Single(server)) => {
                return Some(std::mem::replace(server, Server::start(self.myelin, config).await));
            }
            (Mode::Failover, Tested::Cluster(cluster)) => {
                // Killing each server in turn reaches every leader, wherever it is.
                if round > 0 {
                    cluster.kill_all().await;
                }
                for at in 0..cluster.servers().len() {
                    if round == 0 {
                        cluster.await_healthy().await;
                        cluster[at].kill().await;
                    }
                    cluster[at].restart().await;
                }
                cluster.await_healthy().await;
            }
            _ => {}
        }
        None
    }

    async fn move_streams(
        self,
        comparison: &mut Comparison<'_>,
        former: Option<&Server>,
        server: &Server,
    ) -> Result<()> {
        for (account, session) in comparison.tested.iter_mut().enumerate() {
            let mut streams = comparison.view.0.keys().filter(|id| id.0 == account).map(|id| id.1);
            match (self.mode, former) {
                (Mode::Stepdown, _) => {
                    for stream in streams {
                        session.step_down(stream).await?;
                    }
                }
                (Mode::Restore, _) => {
                    let mut receiver = Session::connect(server, session.user.clone()).await;
                    for stream in streams {
                        session.copy_stream(stream, &mut receiver).await?;
                    }
                }
                (Mode::Migrate, Some(former)) if streams.next().is_some() => {
                    migrate(&session.user, former, server).await?
                }
                _ => {}
            }
        }
        Ok(())
    }
}

async fn connect(server: &Server, slot: usize) -> Vec<Session> {
    join_all((0..ACCOUNTS).map(|account| Session::connect(server, format!("u{slot}_{account}")))).await
}

/// The second account of each pair can publish to the first one's streams, and copy them.
fn config(sequences: usize) -> String {
    let pair = |slot| {
        format!(
            r#"
  u{slot}_0 {{
    jetstream: enabled, users: [{{user: u{slot}_0, password: {PASSWORD}}}]
    exports: [{{service: "a.>"}}, {{service: "b.>"}}, {{service: "$JS.API.CONSUMER.>"}}, {{service: "$JS.FC.>"}}, {{stream: "copies.>"}}]
  }}
  u{slot}_1 {{
    jetstream: {{max_streams: 3}}, users: [{{user: u{slot}_1, password: {PASSWORD}}}]
    imports: [
      {{service: {{account: u{slot}_0, subject: "a.>"}}, to: "first.a.>"}}
      {{service: {{account: u{slot}_0, subject: "b.>"}}, to: "first.b.>"}}
      {{service: {{account: u{slot}_0, subject: "$JS.API.CONSUMER.>"}}, to: "first.API.CONSUMER.>"}}
      {{service: {{account: u{slot}_0, subject: "$JS.FC.>"}}}}
      {{stream: {{account: u{slot}_0, subject: "copies.>"}}}}
    ]
  }}"#
        )
    };
    // A session answers no ping while it waits for the other sequences.
    format!(
        "jetstream {{ store_dir: \"%DIR%/js\" }}\nping_max: 1000\nauthorization {{ timeout: 60 }}\n\
         accounts {{{}{}\n  $SYS {{ users: [{{user: {SYSTEM_USER}, password: {PASSWORD}}}] }}\n}}\n",
        String::from_iter((0..sequences).map(pair)),
        traffic::accounts()
    )
}

async fn finalize(server: &Server) {
    let request = async {
        let mut system = Wire::login(server.client_addr(), Some((SYSTEM_USER, PASSWORD))).await?;
        system.request("$JS.API.META.UPGRADE.FINALIZE", "", "").await
    };
    let answer = request.await;
    assert!(answer.as_ref().is_ok_and(|answer| answer["error"].is_null()), "no finalization: {answer:?}");
}

async fn migrate(user: &str, from: &Server, to: &Server) -> Result<()> {
    let (source, target) = (url(from, user), url(to, user));
    let arguments = ["migrate", "--cutover", "--timeout", "20", "--from", &source, "--to", &target];
    let (succeeded, output) = command::run(&to.target().binary, &arguments).await?;
    ensure!(succeeded, "the migration fails: {output}");
    Ok(())
}

/// A kill undoes the changes of a memory stream's durables that the catalogue has not recorded yet.
async fn await_recorded_durables(server: &Server) {
    testkit::eventually("the catalogue has recorded all durables", async || {
        let metrics = server.get("/metrics?jetstream=accounts").await.body;
        let mut lines = metrics.lines();
        let gauge = lines.find(|line| line.starts_with("myelin_jetstream_unrecorded_durables_streams"))?;
        gauge.ends_with(" 0").then_some(())
    })
    .await;
}
