//! Maps request paths to monitoring documents.

use api::json::{to_vec, to_vec_pretty};
use api::monitor::{
    AccountzOptions, AccstatzOptions, ConnzOptions, GatewayzOptions, HealthzOptions, IpqueueszOptions,
    JszOptions, LeafzOptions, RaftzOptions, RoutezOptions, SubszOptions,
};
use api::query::Query;
use serde::Serialize;

use super::index;
use crate::report::{
    PageError, Reporter, accounts, connz, gatewayz, health, jsz, leafz, metrics, raftz, routez, runtime,
    subsz, varz,
};

/// Type of documents.
pub(super) const JSON: &str = "application/json";
const HTML: &str = "text/html; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// An answer.
#[derive(Debug)]
pub(super) struct Page {
    /// HTTP status.
    pub(super) status: u16,
    /// MIME type of the body.
    pub(super) content_type: &'static str,
    /// The body.
    pub(super) body: Vec<u8>,
}

type Handler = fn(&Reporter, &Query<'_>) -> Result<Page, PageError>;

/// Endpoints by path.
const PAGES: [(&str, Handler); 17] = [
    ("/", |reporter, _| {
        Ok(Page::ok(
            HTML,
            index::page(reporter, base_path(&reporter.bus.options().monitoring.http_base_path)).into_bytes(),
        ))
    }),
    ("/varz", |reporter, _| document(&varz::varz(reporter))),
    ("/connz", |reporter, query| document(&connz::connz(reporter, &ConnzOptions::from_query(query)?)?)),
    ("/routez", |reporter, query| document(&routez::routez(reporter, &RoutezOptions::from_query(query)?))),
    ("/subsz", |reporter, query| document(&subsz::subsz(reporter, &SubszOptions::from_query(query)?)?)),
    ("/subscriptionsz", |reporter, query| {
        document(&subsz::subsz(reporter, &SubszOptions::from_query(query)?)?)
    }),
    ("/accountz", |reporter, query| {
        document(&accounts::accountz(reporter, &AccountzOptions::from_query(query))?)
    }),
    ("/accstatz", |reporter, query| {
        document(&accounts::accstatz(reporter, &AccstatzOptions::from_query(query)?))
    }),
    (HEALTHZ, healthz),
    ("/gatewayz", |reporter, query| {
        document(&gatewayz::gatewayz(reporter, &GatewayzOptions::from_query(query)?))
    }),
    ("/leafz", |reporter, query| document(&leafz::leafz(reporter, &LeafzOptions::from_query(query)?))),
    ("/jsz", |reporter, query| document(&jsz::jsz(reporter, &JszOptions::from_query(query)?)?)),
    ("/raftz", |reporter, query| document(&raftz::raftz(reporter, &RaftzOptions::from_query(query))?)),
    ("/ipqueuesz", |reporter, query| {
        document(&runtime::ipqueuesz(reporter, &IpqueueszOptions::from_query(query)?))
    }),
    ("/debug/vars", |_, _| document(&runtime::expvarz())),
    // nats-server labels this text as JSON too.
    ("/stacksz", |_, _| Ok(Page::ok(JSON, runtime::stacksz().into_bytes()))),
    ("/metrics", |reporter, query| {
        let detail = metrics::Detail::from_query(query)?;
        Ok(Page::ok(
            metrics::CONTENT_TYPE,
            metrics::page(reporter, detail, query.text("prefix"))?.into_bytes(),
        ))
    }),
];

/// The health endpoint.
const HEALTHZ: &str = "/healthz";

impl Page {
    fn ok(content_type: &'static str, body: Vec<u8>) -> Self {
        Self { status: 200, content_type, body }
    }

    /// A refusal in words.
    pub(super) fn text(status: u16, text: &str) -> Self {
        Self { status, content_type: TEXT, body: text.as_bytes().to_vec() }
    }
}

/// The endpoint that `path` names below `base`.
pub(super) fn find(base: &str, path: &str) -> Option<&'static str> {
    let rest = path.strip_prefix(base_path(base))?;
    let rest = if rest.is_empty() { "/" } else { rest };
    PAGES.iter().map(|(name, _)| *name).find(|name| *name == rest)
}

/// Builds the response of an endpoint returned by `find`.
pub(super) fn make(reporter: &Reporter, name: &'static str, query: &str) -> Page {
    let Some((_, handler)) = PAGES.iter().find(|(candidate, _)| *candidate == name) else {
        unreachable!("a page that was found");
    };
    reporter.count_request(name);
    match handler(reporter, &Query::parse(query)) {
        Ok(page) => page,
        Err(error @ PageError::Encode(_)) => Page::text(500, &error.to_string()),
        Err(error @ PageError::Busy) => Page::text(503, &error.to_string()),
        Err(error @ PageError::NoRaftGroups) => Page::text(404, &error.to_string()),
        Err(error) => Page::text(400, &error.to_string()),
    }
}

/// The path prefix, without a trailing slash.
fn base_path(configured: &str) -> &str {
    configured.trim_end_matches('/')
}

fn document<T: Serialize>(document: &T) -> Result<Page, PageError> {
    Ok(Page::ok(JSON, to_vec_pretty(document)?))
}

/// Whether the response can be built without blocking. Liveness probes rely on that.
pub(super) fn is_immediate(reporter: &Reporter, name: &str, query: &str) -> bool {
    name == HEALTHZ
        && !HealthzOptions::from_query(&Query::parse(query))
            .is_ok_and(|options| health::may_block(reporter, &options))
}

fn healthz(reporter: &Reporter, query: &Query<'_>) -> Result<Page, PageError> {
    let health = health::healthz(reporter, &HealthzOptions::from_query(query)?);
    let status = health.status_code;
    Ok(Page { status, content_type: JSON, body: to_vec(&health.without_status_code())? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_found_below_the_base_path_only() {
        assert_eq!(find("/", "/varz"), Some("/varz"));
        assert_eq!(find("/", "/"), Some("/"));
        assert_eq!(find("/", "/varz/"), None);
        assert_eq!(find("/nats", "/nats/varz"), Some("/varz"));
        assert_eq!(find("/nats/", "/nats"), Some("/"));
        assert_eq!(find("/nats", "/nats/"), Some("/"));
        assert_eq!(find("/nats", "/varz"), None);
        assert_eq!(find("/nats", "/natsvarz"), None);
    }
}
