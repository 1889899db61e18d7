//! Imports of an account.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::exports::find_contained;
use crate::json::is_default;
use crate::{Activation, ActivationClaims, Body, ExportType, Issues, Severity};

/// Subjects that an account takes from another.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Import {
    /// A display name.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The subject in the exporting account. For a service with `to`, it is the local subject.
    pub subject: String,
    /// Public key of the exporting account.
    pub account: String,
    /// The activation token for a private export.
    #[serde(skip_serializing_if = "is_default")]
    pub token: String,
    /// Deprecated. For a stream, a local prefix; for a service, the subject in the exporting account.
    #[serde(skip_serializing_if = "is_default")]
    pub to: String,
    /// The subject in the importing account. `$1` stands for the first wildcard of `subject`.
    #[serde(skip_serializing_if = "is_default")]
    pub local_subject: String,
    /// Stream or service.
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub kind: ExportType,
    /// The service sees details of the requesting client.
    #[serde(skip_serializing_if = "is_default")]
    pub share: bool,
    /// Message traces continue into the importing account.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_trace: bool,
}

impl Import {
    /// The subject in the exporting account.
    pub fn remote(&self) -> &str {
        if self.kind == ExportType::Service && !self.to.is_empty() { &self.to } else { &self.subject }
    }

    /// The subject in the importing account. It may refer to wildcards of [`Self::remote`] as `$1`.
    pub fn local(&self) -> String {
        if !self.local_subject.is_empty() {
            self.local_subject.clone()
        } else if self.kind == ExportType::Stream && !self.to.is_empty() {
            format!("{}.{}", self.to.trim_end_matches('.'), self.subject)
        } else {
            self.subject.clone()
        }
    }

    fn check(&self, importer: &str, issues: &mut Issues) {
        let subject = &self.subject;
        issues.check_subject("import subject", subject);
        let rules = [
            (self.kind == ExportType::Missing, "needs the type stream or service"),
            (self.account.is_empty(), "names no account"),
            (
                self.allow_trace && self.kind == ExportType::Service,
                "has allow_trace, which is only for streams",
            ),
            (self.share && self.kind != ExportType::Service, "has share, which is only for services"),
            (!self.to.is_empty() && !self.local_subject.is_empty(), "has both to and local_subject"),
            (self.to.bytes().any(|byte| byte.is_ascii_whitespace()), "has white space in to"),
        ];
        for (_, problem) in rules.iter().filter(|(is_broken, _)| *is_broken) {
            issues.error(format!("import {subject:?} {problem}"));
        }
        if !self.to.is_empty() {
            issues.add(
                Severity::Warning,
                format!("import {subject:?} has the deprecated to; use local_subject"),
            );
        }
        if !self.local_subject.is_empty() {
            self.check_local_subject(issues);
        }
        if !self.token.is_empty() {
            match ActivationClaims::decode(&self.token) {
                Ok(activation) => self.check_activation(&activation, importer, issues),
                Err(error) => issues.error(format!("activation token of import {subject:?}: {error}")),
            }
        }
    }

    fn check_local_subject(&self, issues: &mut Issues) {
        let Self { subject, local_subject: local, .. } = self;
        issues.check_subject("local_subject", local);
        let is_open = |subject: &str| subject.rsplit('.').next() == Some(">");
        let wildcards = subject.split('.').filter(|token| *token == "*").count();
        let used = local.split('.').filter(|token| *token == "*" || reference(token).is_some()).count();
        let is_in_range = local.split('.').filter_map(reference).all(|index| index <= wildcards);
        if is_open(subject) != is_open(local) || used != wildcards || !is_in_range {
            issues.error(format!("local_subject {local:?} must use exactly the wildcards of {subject:?}"));
        }
    }

    /// Checks that the token is for this import. Its expiry, revocation and signing key depend on the time
    /// and on the exporter's claims, so the server checks them when it links the import.
    fn check_activation(&self, activation: &ActivationClaims, importer: &str, issues: &mut Issues) {
        Activation::check(activation, issues);
        let is_from_exporter = [&activation.issuer, &activation.nats.issuer_account].contains(&&self.account);
        let covers = subject::is_subset(self.remote().as_bytes(), activation.nats.subject.as_bytes());
        let rules = [
            (is_from_exporter, "was issued by another account"),
            (activation.subject == importer, "was issued for another account"),
            (activation.nats.kind == self.kind, "is for another type of import"),
            (covers, "is for another subject"),
        ];
        for (_, problem) in rules.iter().filter(|(holds, _)| !holds) {
            issues.error(format!("activation token of import {:?} {problem}", self.subject));
        }
    }
}

/// Checks each import, and that no service import contains another from the same account.
pub(crate) fn check_all(imports: &[Import], importer: &str, issues: &mut Issues) {
    let mut services: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for import in imports {
        import.check(importer, issues);
        if import.kind == ExportType::Service {
            let subject = if import.local_subject.is_empty() {
                import.remote().to_owned()
            } else {
                let tokens = import.local_subject.split('.');
                tokens.map(|token| reference(token).map_or(token, |_| "*")).collect::<Vec<_>>().join(".")
            };
            services.entry(&import.account).or_default().push(subject);
        }
    }
    for (account, subjects) in &services {
        if let Some((inner, outer)) = find_contained(&subjects.iter().map(String::as_str).collect::<Vec<_>>())
        {
            issues.error(format!("service imports {inner:?} and {outer:?} from account {account:?} overlap"));
        }
    }
}

/// The number in a token such as `$1`.
fn reference(token: &str) -> Option<usize> {
    token.strip_prefix('$')?.parse().ok()
}
