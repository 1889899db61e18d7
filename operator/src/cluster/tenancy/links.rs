//! Resolves the exports and imports between accounts. Pure.
//!
//! An import that is not granted, is invalid or closes a cycle is left out on its own. Its account stays.

use std::collections::BTreeMap;

use config::lang::Value;
use crd::NatsAccount;
use crd::conditions::Reason;
use crd::nats_account::{Import, Key, NatsAccountSpec};

use super::blocks;
use super::failure::Failure;

/// A configured account.
pub struct Member<'a> {
    /// The resource.
    pub object: &'a NatsAccount,
    /// Its name in NATS.
    pub name: &'a str,
    /// The spec in effect.
    pub spec: &'a NatsAccountSpec,
}

/// The exports and imports of one account.
#[derive(Clone, Default)]
pub struct Links {
    /// The entries of `exports`.
    pub exports: Vec<Value>,
    /// The entries of `imports`.
    pub imports: Vec<Value>,
    /// Why the first import that was left out is missing.
    pub failure: Option<Failure>,
}

impl Links {
    /// Adds the entries to an account's block.
    pub fn insert_into(&self, block: &mut Value) {
        for (name, entries) in [("exports", &self.exports), ("imports", &self.imports)] {
            if !entries.is_empty() {
                block.insert(name, entries.clone());
            }
        }
    }
}

/// An import whose exporter grants it.
struct Candidate<'a> {
    member: usize,
    import: &'a Import,
    entry: Value,
}

/// The links of each member, in the same order. Of imports that cannot coexist, that of the earlier member stays.
#[must_use]
pub fn resolve(members: &[Member<'_>]) -> Vec<Links> {
    let by_key: BTreeMap<Key, &Member<'_>> =
        members.iter().map(|member| (Key::of(member.object), member)).collect();
    let mut links = vec![Links::default(); members.len()];
    let mut candidates = Vec::new();
    for (index, (member, links)) in members.iter().zip(&mut links).enumerate() {
        for export in &member.spec.exports {
            let importers =
                export.accounts.iter().filter_map(|reference| by_key.get(&reference.resolve(member.object)));
            let importers: Vec<&str> = importers.map(|importer| importer.name).collect();
            // A private export whose importers do not exist yet must not turn public.
            if export.public || !importers.is_empty() {
                // The spec in effect has passed validation, so this cannot fail.
                links.exports.extend(blocks::export(export, importers).ok());
            }
        }
        for import in &member.spec.imports {
            let source = import.account_ref.resolve(member.object);
            match by_key.get(&source).filter(|exporter| grants(exporter, member, import)) {
                Some(exporter) => {
                    candidates.push(Candidate {
                        member: index,
                        import,
                        entry: blocks::import(import, exporter.name),
                    });
                }
                None => _ = links.failure.get_or_insert_with(|| not_granted(import, &source)),
            }
        }
    }
    add(members, &mut links, &candidates);
    links
}

fn grants(exporter: &Member<'_>, importer: &Member<'_>, import: &Import) -> bool {
    let importer = Key::of(importer.object);
    exporter.spec.exports.iter().filter(|export| export.covers(import)).any(|export| {
        export.public
            || export.accounts.iter().any(|reference| reference.resolve(exporter.object) == importer)
    })
}

fn not_granted(import: &Import, source: &Key) -> Failure {
    let message = format!(
        "imports: NatsAccount `{source}` does not export the {} `{}` to this account: list this account in that export; the rest of the spec is in effect",
        import.type_.as_str(),
        import.subject
    );
    Failure::new(Reason::GrantMissing, message)
}

/// Adds the candidates that a server accepts. Bisects, so that the usual case takes one validation.
fn add(members: &[Member<'_>], links: &mut [Links], candidates: &[Candidate<'_>]) {
    if candidates.is_empty() {
        return;
    }
    for candidate in candidates {
        links[candidate.member].imports.push(candidate.entry.clone());
    }
    let mut accounts = Value::map();
    for (member, links) in members.iter().zip(links.iter()) {
        let mut block = Value::map();
        links.insert_into(&mut block);
        accounts.insert(member.name, block);
    }
    let Err(failure) = blocks::check(accounts) else { return };
    for candidate in candidates {
        links[candidate.member].imports.pop();
    }
    if let [candidate] = candidates {
        let message = format!(
            "imports: `{}`: {}; correct or remove that import; the rest of the spec is in effect",
            candidate.import.subject, failure.message
        );
        links[candidate.member].failure.get_or_insert(Failure { message, ..failure });
        return;
    }
    let (first, second) = candidates.split_at(candidates.len() / 2);
    add(members, links, first);
    add(members, links, second);
}
