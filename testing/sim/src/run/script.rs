//! A run as data: a cluster, and a list of steps. It has a text form, with one step in each line.
//!
//! ```text
//! servers 3
//! seed 4711
//! options backups lazy-syncs
//! publish S1 #9f3a 1500us
//! kill n2 #77c0 0us
//! ```
//!
//! A step names an action, its stream or server, the seed of its details and of all delays until the next step, and the
//! time until then. So the removal of one step changes no choice of another. Every list of steps is valid: a step does
//! nothing if it would take the faults beyond what Myelin promises to survive.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::actions::{ACTIONS, Action, Play};
use super::setting::Setting;
use crate::time::MICROSECOND;
use crate::workload::STREAMS;

/// The numbers of servers that form a cluster or a super-cluster.
pub const SERVER_COUNTS: [usize; 6] = [1, 3, 5, 6, 7, 9];

/// Everything that determines a run.
#[derive(Debug, Clone)]
pub struct Script {
    pub(super) servers: usize,
    /// Decides all that happens before the first step and after the last.
    pub(super) seed: u64,
    pub(super) settings: BTreeSet<Setting>,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub(super) action: &'static Action,
    /// The index of a server, or of a stream's name.
    pub(super) target: usize,
    pub(super) seed: u32,
    pub(super) pause: u64,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self.action.play {
            Play::Request(..) => STREAMS[self.target].to_owned(),
            _ => format!("n{}", self.target),
        };
        write!(f, "{} {target} #{:x} {}us", self.action.name, self.seed, self.pause / MICROSECOND)
    }
}

impl Step {
    fn parse(words: &[&str]) -> Option<Self> {
        let [name, target, seed, pause] = words else { return None };
        let action = ACTIONS.iter().find(|action| action.name == *name)?;
        let target = match action.play {
            Play::Request(..) => STREAMS.iter().position(|stream| stream == target)?,
            _ => target.strip_prefix('n')?.parse().ok()?,
        };
        let seed = u32::from_str_radix(seed.strip_prefix('#')?, 16).ok()?;
        let pause = u64::from(pause.strip_suffix("us")?.parse::<u32>().ok()?) * MICROSECOND;
        Some(Self { action, target, seed, pause })
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "servers {}\nseed {}\noptions", self.servers, self.seed)?;
        self.settings.iter().try_for_each(|setting| write!(f, " {}", setting.name()))?;
        self.steps.iter().try_for_each(|step| write!(f, "\n{step}"))
    }
}

impl Script {
    fn read_line(&mut self, words: &[&str]) -> Option<()> {
        match words {
            [] | ["//", ..] => {}
            ["servers", count] => {
                self.servers = count.parse().ok().filter(|own| SERVER_COUNTS.contains(own))?
            }
            ["seed", seed] => self.seed = seed.parse().ok()?,
            ["options", names @ ..] => {
                self.settings = names.iter().map(|name| Setting::named(name)).collect::<Option<_>>()?;
            }
            _ => self.steps.push(Step::parse(words)?),
        }
        Some(())
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut script = Self { servers: 1, seed: 0, settings: BTreeSet::new(), steps: Vec::new() };
        for (number, line) in (1..).zip(text.lines()) {
            script.read_line(&Vec::from_iter(line.split_whitespace())).ok_or_else(|| {
                format!(
                    "line {number}: {line:?} is neither a valid setting nor a step like \"kill n2 #77c0 0us\""
                )
            })?;
        }
        Ok(script)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_read_as_it_is_written() {
        let text =
            "servers 3\nseed 7\noptions backups lazy-syncs\npublish S1 #9f3a 1500us\nkill n2 #77c0 0us";
        assert_eq!(text.parse::<Script>().unwrap().to_string(), text);
    }

    #[test]
    fn an_error_names_the_line() {
        for line in ["servers 2", "options quick", "kill S1 #1 0us", "publish n1 #1 0us", "jump n1 #1 0us"] {
            let error = format!("// A comment.\n{line}").parse::<Script>().unwrap_err();
            assert!(error.starts_with(&format!("line 2: {line:?}")), "{error}");
        }
    }
}
