//! The forms of arguments that several commands have.

use clap::{Arg, ArgAction};

pub(crate) fn option(name: &'static str, value: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value).help(help)
}

pub(crate) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// Parses a subject, or some tokens of one, without wildcards. Its error is `remedy`.
pub(crate) fn literal(remedy: &'static str) -> impl Fn(&str) -> Result<String, &'static str> + Clone {
    move |text| {
        let is_valid = subject::is_literal(text.as_bytes()) && !text.contains([' ', '\t', '\r', '\n']);
        is_valid.then(|| text.to_owned()).ok_or(remedy)
    }
}
