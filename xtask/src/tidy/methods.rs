//! Limits the methods of a type, over all its files.
//!
//! `impl` blocks in many files are still one object, each part of which can reach all fields. Implementations of traits
//! do not count.

use std::collections::BTreeMap;

use super::sizes::signature;
use super::{Files, Finding};

const METHODS_MAX: usize = 100;

pub(super) fn check(files: &Files) -> Vec<Finding> {
    let sources = || files.iter().filter(|(path, _)| path.ends_with(".rs"));
    let mut definitions = BTreeMap::<&str, Vec<&str>>::new();
    for (path, text) in sources() {
        text.lines()
            .filter_map(defined_type)
            .for_each(|name| definitions.entry(name).or_default().push(path));
    }
    let mut counts = BTreeMap::<(&str, &str), usize>::new();
    for (path, text) in sources() {
        let mut owner = None;
        for line in text.lines() {
            if let Some(name) = implemented_type(line) {
                // Several types may have the name. The block belongs to the nearest one.
                let homes = definitions.get(name).into_iter().flatten();
                owner = homes.max_by_key(|home| common_depth(home, path)).map(|home| (*home, name));
            } else if line == "}" {
                owner = None;
            } else if let Some(owner) = owner.filter(|_| is_method(line)) {
                *counts.entry(owner).or_default() += 1;
            }
        }
    }
    let excessive = counts.into_iter().filter(|(_, count)| *count > METHODS_MAX);
    let finding = |((home, name), count)| {
        Finding::error(
            home,
            format!("{name} has {count} methods, the limit is {METHODS_MAX}: split the type"),
        )
    };
    excessive.map(finding).collect()
}

fn leading_name(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

fn defined_type(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("struct ").or_else(|| line.split_once("enum "))?;
    (before.is_empty() || before.starts_with("pub")).then(|| leading_name(rest))
}

/// The type of an inherent `impl` block that starts on this line.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl").filter(|rest| !rest.contains(" for "))?;
    let name = rest.strip_prefix(' ').or_else(|| Some(rest.split_once("> ")?.1))?;
    Some(leading_name(name))
}

fn is_method(line: &str) -> bool {
    line.strip_prefix("    ").is_some_and(|rest| !rest.starts_with(' ') && signature(rest, "fn ").is_some())
}

fn common_depth(one: &str, other: &str) -> usize {
    one.split('/').zip(other.split('/')).take_while(|(one, other)| one == other).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(head: &str, methods: usize) -> String {
        format!("{head} {{\n{}}}\n", "    pub(super) fn work(&self) {}\n".repeat(methods))
    }

    fn findings(other_path: &str, other_text: String) -> Vec<String> {
        let own = format!("pub struct Big<'a>;\n{}", block("impl<'a> Big<'a>", METHODS_MAX - 1));
        let files = Files::from([("a/src/big/mod.rs".to_owned(), own), (other_path.to_owned(), other_text)]);
        check(&files).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_blocks_of_a_type_count_together() {
        assert!(findings("a/src/big/more.rs", block("impl Big<'_>", 1)).is_empty());
        assert_eq!(
            findings("a/src/big/more.rs", block("impl Big<'_>", 2)),
            ["error: a/src/big/mod.rs: Big has 101 methods, the limit is 100: split the type"]
        );
    }

    #[test]
    fn traits_and_other_types_of_the_same_name_do_not_count() {
        assert!(findings("a/src/big/more.rs", block("impl Work for Big<'_>", 2)).is_empty());
        assert!(findings("a/src/other.rs", format!("enum Big {{}}\n{}", block("impl Big", 2))).is_empty());
    }
}
