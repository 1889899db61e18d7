//! The `key_rules` option, which gives fairness keys their priority, weight and limits.
//!
//! The text has one rule per line, or between semicolons: a pattern, and then settings such as `weight=3`.

use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use subject::{Sublist, Visitor};

/// Rules of one consumer.
const KEY_RULES_MAX: usize = 1000;
const TEXT_BYTES_MAX: usize = 128 << 10;
const PATTERN_BYTES_MAX: usize = 256;
const SETTINGS: [&str; 6] = ["priority", "weight", "running", "rate", "burst", "backlog"];
const PRIORITIES: RangeInclusive<i64> = -1000..=1000;
const WEIGHTS: RangeInclusive<i64> = 1..=1000;
const COUNTS: RangeInclusive<i64> = 0..=1_000_000_000;
const BURSTS: RangeInclusive<i64> = 1..=1_000_000;
/// Starts per second. A new leader lets a key wait for one interval, so that must be short.
const RATES: RangeInclusive<f64> = 1.0 / 60.0..=1e6;
/// A longer word is cut in an error.
const SHOWN_CHARS_MAX: usize = 64;

/// The settings for each fairness key that a pattern matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRule {
    /// The whole rule, with single spaces.
    pub text: String,
    /// A subject filter for the key's tokens.
    pub pattern: String,
    /// Keys with a higher one go first.
    pub priority: i16,
    /// The key's share of the workers, relative to the others of its priority.
    pub weight: u32,
    /// The most unanswered jobs.
    pub running: Option<u32>,
    /// The most attempts over time.
    pub rate: Option<Rate>,
    /// The most unfinished jobs, beyond which the stream refuses publishes.
    pub backlog: Option<u32>,
}

/// A token bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// The time in which it gains one start.
    pub interval: Duration,
    /// The most starts that it holds.
    pub burst: u32,
}

impl KeyRule {
    /// The settings of a key that no rule matches.
    pub const DEFAULT: Self = Self {
        text: String::new(),
        pattern: String::new(),
        priority: 0,
        weight: 1,
        running: None,
        rate: None,
        backlog: None,
    };

    /// Whether it names one key.
    pub fn is_literal(&self) -> bool {
        subject::is_literal(self.pattern.as_bytes())
    }

    /// Whether a rule can have this pattern.
    pub fn is_valid_pattern(pattern: &str) -> bool {
        let is_separator = |letter: char| letter == ';' || letter.is_whitespace() || letter.is_control();
        pattern.len() <= PATTERN_BYTES_MAX
            && !pattern.contains(is_separator)
            && subject::is_valid(pattern.as_bytes())
    }
}

/// The rules of a consumer, in their order.
#[derive(Debug, Default)]
pub struct KeyRules {
    rules: Vec<KeyRule>,
    /// The position of each, by pattern.
    positions: Sublist<usize>,
}

impl KeyRules {
    /// All rules.
    pub fn all(&self) -> &[KeyRule] {
        &self.rules
    }

    /// The position of the first rule that matches a key, or all keys of a pattern.
    pub fn position(&self, key: &[u8]) -> Option<usize> {
        let mut first = FirstRule { rules: &self.rules, key, position: None };
        self.positions.matching(key, &mut first);
        first.position
    }

    fn push(&mut self, rule: KeyRule) -> Result<(), String> {
        if let Some(earlier) = self.position(rule.pattern.as_bytes()) {
            return Err(format!(
                "never applies, because rule {} ({}) matches its keys first; move it up, or merge the two",
                earlier + 1,
                shown(&self.rules[earlier].text)
            ));
        }
        self.positions
            .insert(rule.pattern.as_bytes(), None, self.rules.len())
            .map_err(|own| own.to_string())?;
        self.rules.push(rule);
        Ok(())
    }
}

impl FromStr for KeyRules {
    /// It names the rule, the value and the remedy.
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!(
                "have {} bytes; shorten them to {TEXT_BYTES_MAX} with wildcards",
                text.len()
            ));
        }
        let lines = text.split([';', '\n']).map(str::trim).filter(|line| !line.is_empty());
        let (count, mut all) = (lines.clone().count(), Self::default());
        if count > KEY_RULES_MAX {
            return Err(format!("are {count}; reduce them to {KEY_RULES_MAX} with wildcards"));
        }
        for (line, number) in lines.zip(1..) {
            let added = line.parse().and_then(|rule| all.push(rule));
            added.map_err(|problem| format!("are invalid: rule {number} ({}) {problem}", shown(line)))?;
        }
        Ok(all)
    }
}

struct FirstRule<'a> {
    rules: &'a [KeyRule],
    key: &'a [u8],
    position: Option<usize>,
}

impl Visitor<'_, usize> for FirstRule<'_> {
    fn plain(&mut self, positions: &[usize]) {
        // The trie takes `>` for one token, which `*` matches.
        let covers = |at: &usize| subject::is_subset(self.key, self.rules[*at].pattern.as_bytes());
        self.position = positions.iter().copied().filter(covers).chain(self.position).min();
    }

    fn queue(&mut self, _name: &[u8], _positions: &[usize]) {}
}

impl FromStr for KeyRule {
    /// What is wrong with the rule.
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let mut words = line.split_whitespace();
        let pattern = words.next().unwrap_or_default();
        let is_setting = |name: &&str| pattern.strip_prefix(name).is_some_and(|rest| rest.starts_with('='));
        if !Self::is_valid_pattern(pattern) || SETTINGS.iter().any(is_setting) {
            return Err(format!(
                "must begin with a pattern of up to {PATTERN_BYTES_MAX} bytes, such as acme, urgent.* or >"
            ));
        }
        let mut values = [None; SETTINGS.len()];
        for word in words {
            let (name, value) = word.split_once('=').unwrap_or_default();
            let Some(at) = SETTINGS.iter().position(|own| *own == name) else {
                return Err(format!(
                    "has {}; write settings as in weight=3, with the names {}, and put a semicolon between rules",
                    shown(word),
                    SETTINGS.join(", ")
                ));
            };
            if values[at].replace(value).is_some() {
                return Err(format!("sets {name} twice; remove one"));
            }
        }
        let [priority, weight, running, rate, burst, backlog] = values;
        Ok(Self {
            text: Vec::from_iter(line.split_whitespace()).join(" "),
            pattern: pattern.to_owned(),
            priority: number("priority", priority, PRIORITIES)?.unwrap_or(Self::DEFAULT.priority),
            weight: number("weight", weight, WEIGHTS)?.unwrap_or(Self::DEFAULT.weight),
            running: number("running", running, COUNTS)?,
            rate: Rate::parse(rate, number("burst", burst, BURSTS)?)?,
            backlog: number("backlog", backlog, COUNTS)?,
        })
    }
}

fn number<T: TryFrom<i64>>(
    name: &str,
    text: Option<&str>,
    range: RangeInclusive<i64>,
) -> Result<Option<T>, String> {
    let Some(text) = text else { return Ok(None) };
    let value = text.parse().ok().filter(|value| range.contains(value)).and_then(|own| T::try_from(own).ok());
    value.map(Some).ok_or_else(|| {
        format!(
            "has the {name} {}; use a whole number from {} to {}",
            shown(text),
            range.start(),
            range.end()
        )
    })
}

fn shown(text: &str) -> String {
    format!("{:?}", String::from_iter(text.chars().take(SHOWN_CHARS_MAX)))
}

impl Rate {
    /// The default burst is the starts of one second.
    fn parse(text: Option<&str>, burst: Option<u32>) -> Result<Option<Self>, String> {
        let Some(text) = text else {
            return burst
                .map_or(Ok(None), |_| Err("has a burst without a rate; add one, as in rate=10/s".into()));
        };
        let (count, seconds) = match text.strip_suffix("/m") {
            Some(count) => (count, 60.0),
            None => (text.trim_end_matches("/s"), 1.0),
        };
        let rate = count.parse().map(|count: f64| count / seconds).ok().filter(|rate| RATES.contains(rate));
        let rate = rate.ok_or_else(|| {
            format!("has the rate {}; use one from 1/m to 1000000/s, as in 10/s, 0.5/s or 30/m", shown(text))
        })?;
        Ok(Some(Self {
            interval: Duration::from_secs_f64(1.0 / rate),
            burst: burst.unwrap_or_else(|| rate.ceil() as u32),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<KeyRules, String> {
        text.parse()
    }

    #[test]
    fn rules_are_read_as_people_write_them() {
        let rules =
            read("a backlog=9 rate=10 running=0 weight=3 priority=-2 ;\r\n\r\n  id=7\trate=30/m burst=4;")
                .unwrap();
        let [first, second] = rules.all() else { panic!("{rules:?}") };
        let rate = |millis, burst| Some(Rate { interval: Duration::from_millis(millis), burst });
        assert_eq!(
            (first.priority, first.weight, first.running, first.rate, first.backlog),
            (-2, 3, Some(0), rate(100, 10), Some(9))
        );
        let (pattern, text) = ("id=7".to_owned(), "id=7 rate=30/m burst=4".to_owned());
        assert_eq!(*second, KeyRule { pattern, text, rate: rate(2000, 4), ..KeyRule::DEFAULT });
        assert_eq!(read("a rate=2.5/s").unwrap().all()[0].rate, rate(400, 3));
        assert_eq!(read("a rate=1/m").unwrap().all()[0].rate, rate(60_000, 1));
        assert!(read(" ").unwrap().all().is_empty());
    }

    #[test]
    fn the_first_match_counts() {
        let rules = read("a.b; *.c; a.*; a.>; *").unwrap();
        let positions = ["a.b", "a.c", "a.d", "a.b.c", "a", "b.b"].map(|key| rules.position(key.as_bytes()));
        assert_eq!(positions, [Some(0), Some(1), Some(2), Some(3), Some(4), None]);
    }

    #[test]
    fn a_bad_rule_is_refused_with_its_place_and_a_remedy() {
        let many = String::from_iter((0..=KEY_RULES_MAX).map(|number| format!("t{number};")));
        for (text, expected) in [
            ("a; b wieght=3", "rule 2 (\"b wieght=3\") has \"wieght=3\"; write settings as in weight=3"),
            ("a weight=1 b weight=2", "has \"b\"; write settings"),
            ("a weight = 3", "has \"weight\"; write settings"),
            ("weight=3", "must begin with a pattern"),
            ("a..b weight=3", "must begin with a pattern"),
            ("a weight=0", "has the weight \"0\"; use a whole number from 1 to 1000"),
            ("a running=-1", "has the running \"-1\"; use a whole number from 0"),
            ("a backlog=5,000", "has the backlog \"5,000\""),
            ("a priority=1 priority=2", "sets priority twice"),
            ("a rate=0", "has the rate \"0\"; use one from 1/m"),
            ("a rate=NaN", "has the rate \"NaN\""),
            ("a rate=5/h", "has the rate \"5/h\""),
            ("a burst=5", "has a burst without a rate"),
            (
                "> weight=2; acme weight=3",
                "rule 2 (\"acme weight=3\") never applies, because rule 1 (\"> weight=2\")",
            ),
            ("a weight=2; a running=3", "merge the two"),
            (&many, "are 1001; reduce them to 1000"),
            (&" ".repeat(TEXT_BYTES_MAX + 1), "shorten them to 131072"),
        ] {
            let problem = read(text).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
