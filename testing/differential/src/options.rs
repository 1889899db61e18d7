//! The command line.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::mode::Mode;

pub(crate) const USAGE: &str = "\
usage: differential [OPTION...]

  --seeds FROM..TO    Seeds to run (default 0..60)
  --modes LIST        Of single, stepdown, restart, failover, restore, migrate and memory (the default),
                      and fresh, rollback and finalize. The seeds take the modes in turn.
  --replay FILE       Runs these steps, one per line, in each mode instead of seeds
  --parallel COUNT    Sequences that share one set of servers (default 30)
  --patience SECONDS  How long the sides may disagree after a step (default 20)
  --shrink COUNT      Differences to shrink in each mode (default 1)

MYELIN_BROKER names the myelin binary, MYELIN_REFERENCE nats-server, and MYELIN_LAST the last release.
Stores are created in TMPDIR.";

pub(crate) struct Options {
    pub(crate) seeds: Range<u64>,
    pub(crate) modes: Vec<Mode>,
    pub(crate) replay: Option<String>,
    pub(crate) parallel: usize,
    pub(crate) patience: Duration,
    pub(crate) shrink: usize,
}

impl Options {
    pub(crate) fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Self> {
        let patience = Duration::from_secs(20);
        let mut options = Self {
            seeds: 0..60,
            modes: Mode::DEFAULT.into(),
            replay: None,
            parallel: 30,
            patience,
            shrink: 1,
        };
        while let Some(name) = arguments.next() {
            let value = arguments.next().unwrap_or_default();
            options.set(&name, &value).with_context(|| format!("{name} {value}"))?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        match name {
            "--seeds" => {
                let (from, to) = value.split_once("..").context("expected FROM..TO")?;
                self.seeds = from.parse()?..to.parse()?;
                ensure!(!self.seeds.is_empty(), "the range is empty");
            }
            "--modes" => {
                let find = |name| {
                    Mode::DEFAULT
                        .into_iter()
                        .chain(Mode::OF_LAST_RELEASE)
                        .find(|mode| mode.name() == name)
                        .context("unknown mode")
                };
                self.modes = value.split(',').map(find).collect::<Result<_>>()?;
            }
            "--replay" => self.replay = Some(value.to_owned()),
            "--parallel" => self.parallel = value.parse::<std::num::NonZeroUsize>()?.get(),
            "--patience" => self.patience = Duration::try_from_secs_f64(value.parse()?)?,
            "--shrink" => self.shrink = value.parse()?,
            _ => bail!("unknown option"),
        }
        Ok(())
    }
}
