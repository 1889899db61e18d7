//! `{{account-hash()}}` and its two relatives: tokens that stand for the hash of an account's name.
//!
//! They are replaced once, when a mapping, import, export or deny list is read, so the message path never sees them.

use sha2::{Digest, Sha256};

/// The digits and length of a hash. Other servers compute it too, so it must equal that of nats-server.
const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const LENGTH: usize = 8;

/// A token that cannot be replaced.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FunctionError {
    /// These functions take no arguments.
    #[error("invalid mapping destination: too many arguments passed to the function in {0}")]
    TooManyArguments(String),
    /// The place of the subject has no such account.
    #[error("invalid mapping destination: function is not available in this context in {0}")]
    NotAvailable(String),
}

/// The accounts that a subject can refer to.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    /// `{{account-hash()}}`.
    own: &'a str,
    /// `{{account-hash-import()}}`.
    exporter: Option<&'a str>,
    /// `{{account-hash-leaf-remote()}}`.
    leaf_remote: Option<&'a str>,
}

impl<'a> Scope<'a> {
    /// For the mappings and exports of an account.
    pub fn account(own: &'a str) -> Self {
        Self { own, exporter: None, leaf_remote: None }
    }

    /// For an import.
    pub fn import(own: &'a str, exporter: &'a str) -> Self {
        Self { exporter: Some(exporter), ..Self::account(own) }
    }

    /// For the deny lists of a remote. If a peer did not name its account, that is empty and its hash becomes `*`,
    /// so the entry denies more and never less.
    pub fn deny_list(own: &'a str, leaf_remote: &'a str) -> Self {
        Self { leaf_remote: Some(leaf_remote), ..Self::account(own) }
    }

    /// The subject with these functions replaced. Other tokens stay as they are.
    pub fn expand(self, subject: &str) -> Result<String, FunctionError> {
        let tokens = subject.split('.').map(|token| {
            Ok(match self.account_of(token)? {
                None => token.to_owned(),
                Some("") => "*".to_owned(),
                Some(name) => hash(name),
            })
        });
        Ok(tokens.collect::<Result<Vec<_>, FunctionError>>()?.join("."))
    }

    fn account_of(self, token: &str) -> Result<Option<&'a str>, FunctionError> {
        let call = || token.strip_prefix("{{")?.strip_suffix("}}")?.trim().strip_suffix(')')?.split_once('(');
        let Some((name, arguments)) = call() else { return Ok(None) };
        let account = match name.trim_end().to_ascii_lowercase().as_str() {
            "account-hash" => Some(self.own),
            "account-hash-import" => self.exporter,
            "account-hash-leaf-remote" => self.leaf_remote,
            _ => return Ok(None),
        };
        if !arguments.trim().is_empty() {
            return Err(FunctionError::TooManyArguments(token.to_owned()));
        }
        account.map(Some).ok_or_else(|| FunctionError::NotAvailable(token.to_owned()))
    }
}

fn hash(name: &str) -> String {
    let digit = |byte: &u8| char::from(DIGITS[usize::from(*byte) % DIGITS.len()]);
    Sha256::digest(name).iter().take(LENGTH).map(digit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_tokens_of_these_functions_are_replaced() {
        let expand = |subject| Scope::import("A", "M $G").expand(subject).unwrap();
        assert_eq!(expand("a.{{ Account-Hash-Import( ) }}.{{wildcard(1)}}"), "a.ih8eMwqr.{{wildcard(1)}}");
        assert_eq!(expand("{{account-hash()}}"), hash("A"));
        for subject in ["x{{account-hash()}}", "{{account-hash}}", "{{}}", "a..b", ""] {
            assert_eq!(expand(subject), subject);
        }
    }

    #[test]
    fn a_function_needs_its_account_and_takes_no_argument() {
        let expand = |subject| Scope::account("A").expand(subject);
        assert!(matches!(expand("{{account-hash(1)}}"), Err(FunctionError::TooManyArguments(_))));
        assert!(matches!(expand("{{account-hash-import()}}"), Err(FunctionError::NotAvailable(_))));
        assert_eq!(Scope::deny_list("A", "").expand("a.{{account-hash-leaf-remote()}}").unwrap(), "a.*");
    }
}
