//! The HTML index of the monitoring endpoints.

use std::fmt::Write as _;

use crate::base::{COMPATIBLE_VERSION, VERSION};
use crate::report::Reporter;

/// Endpoints and their descriptions.
const LINKS: [(&str, &str); 14] = [
    ("varz", "server identity, configuration and totals"),
    ("connz", "client connections, open and closed"),
    ("routez", "connections to other servers of the cluster"),
    ("subsz", "subscriptions"),
    ("accountz", "accounts"),
    ("accstatz", "account statistics"),
    ("healthz", "health, for probes"),
    ("metrics", "Prometheus metrics"),
    ("gatewayz", "gateways"),
    ("leafz", "leafnodes"),
    ("raftz", "Raft groups of a JetStream cluster"),
    ("jsz", "JetStream: accounts, streams, consumers"),
    ("ipqueuesz", "queues of JetStream"),
    ("stacksz", "threads"),
];

/// Renders the index. `base` is the path prefix, without a trailing slash.
pub(super) fn page(reporter: &Reporter, base: &str) -> String {
    let name = escape(&reporter.bus.identity.name);
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\"><title>{name} - Myelin</title></head>\n<body>\n\
         <h1>Myelin {VERSION}</h1>\n<p>Server {name}, compatible with version {COMPATIBLE_VERSION}</p>\n<ul>\n"
    );
    let base = escape(base);
    for (path, about) in LINKS {
        // Writing into a string cannot fail.
        let _ = writeln!(html, "<li><a href=\"{base}/{path}\">{path}</a>: {about}</li>");
    }
    html.push_str("</ul>\n</body>\n</html>\n");
    html
}

/// A configured text must not become markup.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_do_not_become_markup() {
        assert_eq!(escape("<a \"&\">"), "&lt;a &quot;&amp;&quot;&gt;");
    }
}
