//! Recognizes the DNS names of a NatsCluster's Services and pods in server URLs. Pure.

use crate::kubernetes::is_object_name;
use crate::nats::address::Address;
use crate::settings::Settings;

/// The namespace and name of the NatsCluster that all `addresses` would lead to, if one of that name exists.
#[must_use]
pub(super) fn cluster<'a>(addresses: &'a [Address], settings: &'a Settings) -> Option<(&'a str, &'a str)> {
    let mut named =
        addresses.iter().map(|it| of_host(&it.host, &settings.pod_namespace, &settings.cluster_domain));
    let first = named.next()??;
    named.all(|other| other == Some(first)).then_some(first)
}

/// A name without a namespace resolves in `own`, the operator's.
fn of_host<'a>(host: &'a str, own: &'a str, domain: &str) -> Option<(&'a str, &'a str)> {
    let host = host.trim_end_matches('.');
    let host = host.strip_suffix(domain).and_then(|it| it.strip_suffix(".svc.")).unwrap_or(host);
    let labels: Vec<&str> = host.strip_suffix(".svc").unwrap_or(host).split('.').collect();
    let service = match &labels[..] {
        [_pod, service @ ..] if service.first().is_some_and(|it| it.ends_with("-headless")) => service,
        service => service,
    };
    let (namespace, name) = match *service {
        [name] => (own, name),
        [name, namespace] => (namespace, name),
        _ => return None,
    };
    let name = name.strip_suffix("-headless").unwrap_or(name);
    (is_object_name(namespace) && is_object_name(name)).then_some((namespace, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_and_pods_name_their_cluster_in_every_spelling() {
        let named = |host| of_host(host, "own", "cluster.local");
        for host in [
            "demo.prod",
            "demo.prod.svc",
            "demo.prod.svc.cluster.local",
            "demo.prod.svc.cluster.local.",
            "demo-headless.prod.svc",
            "demo-1.demo-headless.prod",
            "demo-1.demo-headless.prod.svc.cluster.local",
        ] {
            assert_eq!(named(host), Some(("prod", "demo")), "{host}");
        }
        for host in ["demo", "demo-0.demo-headless"] {
            assert_eq!(named(host), Some(("own", "demo")), "{host}");
        }
        for host in ["nats.example.com", "10.0.0.1", "::1", "demo.prod.svc.other.local", "a_b"] {
            assert_eq!(named(host), None, "{host}");
        }
    }
}
