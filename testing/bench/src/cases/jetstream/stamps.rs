//! The cost of the verified publisher: the same publishes in an account with stamps and in one without.
//!
//! nats-server does not know the option, so the case runs only when named.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::{SCRIPT_LENGTH, STREAM, SUBJECT, Storage, WINDOW_FILL, create_stream, script, stored};
use crate::cases::Settings;
use crate::cluster::Cluster;
use crate::measure::{Measure, Unit, cpu_time};
use crate::script::Goal;
use crate::server::{Launcher, Setup};
use crate::session::Session;

/// The two clusters take turns, so that a change of the machine's speed affects both.
const TURNS: u64 = 5;

/// The servers' CPU time for an acknowledged publish to an R3 work queue, without and with a stamp.
pub(crate) fn cost(launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
    let start = |config: &str| {
        Cluster::start_with(launcher.program, Setup::JetStream, launcher.pinning, |_| config.to_owned())
    };
    let clusters = [start("")?, start("stamp: \"bench.>\"\n")?];
    let (count, mut spent) = (settings.messages.div_ceil(TURNS), [0.0; 2]);
    for turn in 0..TURNS {
        for (index, cluster) in clusters.iter().enumerate() {
            let (target, is_stamped) = (cluster.target(), index == 1);
            let (mut session, servers) =
                (Session::connect(target.address)?, target.process.context("no process")?);
            if turn == 0 {
                create_stream(&mut session, target, Storage::File, "workqueue")?;
            }
            let script = script(&session, (0..SCRIPT_LENGTH).map(|_| SUBJECT.to_owned()));
            let before = cpu_time(servers)?;
            script
                .run(&mut session, WINDOW_FILL, Goal::Count(count), stored)
                .with_context(|| cluster.log_tails())?;
            spent[index] += cpu_time(servers)?.saturating_sub(before).as_nanos() as f64;
            let get = json!({"last_by_subj": SUBJECT}).to_string();
            let last = session.request(&format!("$JS.API.STREAM.MSG.GET.{STREAM}"), &get)?;
            ensure!(last["message"]["hdrs"].is_string() == is_stamped, "stamped is {is_stamped}: {last}");
        }
    }
    let each =
        |name, total: f64| Measure { name, unit: Unit::Nanoseconds, value: total / (count * TURNS) as f64 };
    Ok(vec![
        each("CPU per plain publish", spent[0]),
        each("CPU per stamped publish", spent[1]),
        Measure { name: "stamped to plain", unit: Unit::Factor, value: spent[1] / spent[0] },
    ])
}
