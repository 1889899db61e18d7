//! The table of options as a page of Markdown.

use std::fmt::Write;

use super::{Section, keys};

/// Sections in the order of the page, with their titles.
const SECTIONS: &[(Section, &str)] = &[
    (Section::Top, "Top level"),
    (Section::Authorization, "`authorization`"),
    (Section::User, "An entry of `users`"),
    (Section::OidcIdentity, "`oidc` of a user"),
    (Section::RateLimit, "`rate_limit`"),
    (Section::Permissions, "`permissions`"),
    (Section::SubjectPermission, "`publish` and `subscribe` as a map"),
    (Section::Responses, "`allow_responses` as a map"),
    (Section::AuthCallout, "`auth_callout`"),
    (Section::OidcIssuer, "An entry of `oidc`"),
    (Section::Resolver, "`resolver` as a map"),
    (Section::Proxies, "`proxies`"),
    (Section::TrustedProxy, "An entry of `trusted`"),
    (Section::Account, "An account of `accounts`"),
    (Section::AccountLimits, "`limits` of an account"),
    (Section::Export, "An entry of `exports`"),
    (Section::Latency, "`latency` of an export, as a map"),
    (Section::Import, "An entry of `imports`"),
    (Section::ImportSource, "`stream` or `service` of an import"),
    (Section::Destination, "A destination of `mappings`, as a map"),
    (Section::MessageTrace, "`msg_trace` of an account, as a map"),
    (Section::Stamp, "`stamp`, as a map"),
    (Section::AccountJetStream, "`jetstream` of an account, as a map"),
    (Section::JetStream, "`jetstream` as a map"),
    (Section::JetStreamLimits, "`limits` of `jetstream`"),
    (Section::JetStreamBatch, "`batch` in these limits"),
    (Section::JetStreamRebalance, "`rebalance` of `jetstream`, as a map"),
    (Section::JetStreamBackup, "`backup` of `jetstream`"),
    (Section::Tls, "`tls`"),
    (Section::Certificate, "An entry of `certs`"),
    (Section::OcspPeer, "`ocsp_peer` as a map"),
    (Section::Ocsp, "`ocsp` as a map"),
    (Section::OcspCache, "`ocsp_cache` as a map"),
    (Section::WebSocket, "`websocket`"),
    (Section::ListenerAuthorization, "`authorization` of `websocket` or `mqtt`"),
    (Section::Mqtt, "`mqtt`"),
    (Section::Cluster, "`cluster`"),
    (Section::ClusterAuthorization, "`authorization` of `cluster` or `gateway`"),
    (Section::Compression, "`compression` of routes or leafnodes, as a map"),
    (Section::Gateway, "`gateway`"),
    (Section::RemoteGateway, "An entry of `gateways`"),
    (Section::Leafnodes, "`leafnodes`"),
    (Section::LeafAuthorization, "`authorization` of `leafnodes`"),
    (Section::LeafUser, "An entry of its `users`"),
    (Section::LeafRemote, "An entry of `remotes`"),
    (Section::LeafMigrate, "`jetstream_cluster_migrate` as a map"),
    (Section::LeafProxy, "`proxy` of a remote"),
];

const PREFACE: &str = "\
# Options

Generated from the declarations in `crates/config`; do not edit.

Keys are case-insensitive. In the *Reload* column, **hot** options can be reloaded, and changing a **restart** option
makes a reload fail. An empty cell inherits from the enclosing block. The
[quick start](../guides/quick-start.md#configuration-files) shows how to write durations and sizes.

## Account hashes

These tokens stand for an eight-character hash of an account's name, or of its public key in operator mode. They work in
configuration files and account JWTs, but not in a stream's transforms.

| Token | Account | Allowed in |
|---|---|---|
| `{{account-hash()}}` | The one that has the setting | `mappings`, `exports`, `imports`, `deny_imports`, `deny_exports` |
| `{{account-hash-import()}}` | The exporter | `imports` |
| `{{account-hash-leaf-remote()}}` | The hub's. If the hub does not name it, the token matches any. | `deny_imports`, `deny_exports` |
";

/// The option reference.
pub fn reference() -> String {
    let mut page = PREFACE.to_owned();
    for (section, title) in SECTIONS {
        // Writing to a string cannot fail.
        let _ = write!(
            page,
            "\n## {title}\n\n| Key | Type | Default | Reload | Meaning |\n|---|---|---|---|---|\n"
        );
        for key in keys().filter(|key| key.section == *section && key.is_supported && !key.kind.is_empty()) {
            let names: Vec<String> =
                std::iter::once(&key.name).chain(key.aliases).map(|name| format!("`{name}`")).collect();
            let class = key.class.map(|class| class.to_string()).unwrap_or_default();
            let (names, kind, default, summary) = (names.join(", "), key.kind, key.default, key.summary);
            let _ = writeln!(page, "| {names} | {kind} | {default} | {class} | {summary} |");
        }
        let absent: Vec<String> = keys()
            .filter(|key| key.section == *section && !key.is_supported)
            .map(|key| format!("`{}`", key.name))
            .collect();
        if !absent.is_empty() {
            let _ = writeln!(
                page,
                "\nSpecific to Windows; rejected unless disabled or empty: {}.",
                absent.join(", ")
            );
        }
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_is_on_the_page() {
        for key in keys() {
            assert!(
                SECTIONS.iter().any(|(section, _)| *section == key.section),
                "{:?} is missing",
                key.section
            );
        }
    }
}
