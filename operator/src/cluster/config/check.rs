//! Validates a rendered configuration with the server's own parser, and finds the changes that need a restart.

use std::collections::BTreeMap;

use config::flags::{self, Overrides};
use config::lang::{self, Source};
use config::{Options, ReloadClass};

use crate::error::Error;
use crate::objects::files::SERVER_CONFIG;

/// Reported in place of option names when the old configuration can no longer be parsed.
const UNREADABLE: &str = "(the earlier configuration cannot be read)";
/// The most options that a status names.
const FIELDS_MAX: usize = 64;

/// A source without variables, whose only file is an empty per-server configuration.
struct Nothing;

impl Source for Nothing {
    fn read(&self, path: &str) -> Result<String, String> {
        if path == SERVER_CONFIG {
            return Ok(String::new());
        }
        Err(format!("{path}: a rendered configuration includes no file"))
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }
}

/// Reads a configuration as a server would.
///
/// # Errors
/// If a server would reject it.
pub fn load(text: &str) -> Result<Options, Error> {
    let refuse = |problems: Vec<String>| Error::Config(problems.join("; "));
    let tree = lang::parse(text, &Nothing).map_err(|problem| refuse(vec![problem.message]))?;
    // JetStream requires a server name, which each pod gets on its command line.
    let overrides = flags::parse_args(&["--name", "server"])
        .map_or_else(|_| Overrides::default(), |command_line| command_line.overrides);
    config::load_tree(&tree, None, &overrides)
        .map(|loaded| loaded.options)
        // Line numbers in generated text would not help the user, and the messages name the options.
        .map_err(|problems| refuse(problems.into_iter().map(|problem| problem.message).collect()))
}

/// One block of the `jetstream` options in a rendered configuration.
#[must_use]
pub fn jetstream_block(text: &str, name: &str) -> Option<lang::Value> {
    lang::parse(text, &Nothing).ok()?.get("jetstream")?.get(name).cloned()
}

/// The password hashes of the accounts' users in a rendered configuration, by user name.
#[must_use]
pub fn password_hashes(text: &str) -> BTreeMap<String, String> {
    let tree = lang::parse(text, &Nothing).ok();
    let accounts = tree.iter().filter_map(|tree| tree.get("accounts")?.as_map()).flat_map(lang::Map::iter);
    let users = accounts.filter_map(|(_, account)| match &account.value.get("users")?.kind {
        lang::Kind::Array(users) => Some(users),
        _ => None,
    });
    let field = |user: &lang::Value, name| Some(user.get(name)?.as_str()?.to_owned());
    users.flatten().filter_map(|user| field(user, "user").zip(field(user, "password"))).collect()
}

/// The changed options that cannot be reloaded.
#[must_use]
pub fn restart_fields(old: &str, new: &Options) -> Vec<String> {
    let Ok(old) = load(old) else {
        return vec![UNREADABLE.to_owned()];
    };
    config::diff(&old, new)
        .into_iter()
        .filter(|change| change.class != ReloadClass::Hot)
        .map(|change| change.path)
        .take(FIELDS_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_server_refuses_is_refused_with_its_words() {
        let text = load("max_payload: 100\nmax_pending: 10\n").unwrap_err().to_string();
        assert!(text.contains("max_payload"), "{text}");
        assert!(load("colour: red\n").is_err());
    }

    #[test]
    fn only_what_needs_a_new_process_counts() {
        let new = load("debug: true\nmax_pending: 2000000\nmax_payload: 1000\n").unwrap();
        assert_eq!(restart_fields("max_pending: 2000000\nmax_payload: 1000\n", &new), Vec::<String>::new());
        assert_eq!(restart_fields("max_pending: 1000000\nmax_payload: 1000\n", &new), ["max_pending"]);
        assert_eq!(restart_fields("colour: red", &new), [UNREADABLE]);
    }

    #[test]
    fn only_another_key_of_the_operator_restarts_the_servers() {
        let (key, other) = (jwt::KeyPair::new_operator(), jwt::KeyPair::new_operator());
        let [old, renewed, replaced] = [(&key, 1), (&key, 2), (&other, 2)].map(|(key, issued_at)| {
            let token = jwt::OperatorClaims::new(key.public_key()).encode(key, issued_at).unwrap();
            format!("operator: {token}, resolver: MEMORY")
        });
        assert_eq!(restart_fields(&old, &load(&renewed).unwrap()), [""; 0]);
        assert_eq!(restart_fields(&old, &load(&replaced).unwrap()), ["operator"]);
    }
}
