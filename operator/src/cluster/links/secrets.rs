//! Reads and checks the Secrets of remotes, so that nothing reaches a server that it could not load.

use crd::nats_cluster::listeners::RouteAuthRef;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;

use crate::cluster::observed::remote::Credentials;
use crate::credentials::without_line_end;
use crate::error::Error;
use crate::kubernetes::secrets::{missing, named};
use crate::nats::trust;
use crate::objects::secrets::text;

/// The largest value that is copied into the configuration Secret.
const VALUE_BYTES_MAX: usize = 16 * 1024;
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// Some keys of a Secret, read at one version.
pub(super) async fn values<const N: usize>(
    api: &Api<Secret>,
    name: &str,
    keys: [&str; N],
) -> Result<[String; N], Error> {
    let secret = named(api, name).await?;
    let values = keys.map(|key| text(&secret, key).unwrap_or_default());
    for (key, value) in keys.iter().zip(&values) {
        if without_line_end(value).is_empty() {
            return Err(missing(name, key));
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(invalid(name, format!("key `{key}` is larger than {VALUE_BYTES_MAX} bytes")));
        }
    }
    Ok(values)
}

pub(super) fn invalid(name: &str, problem: impl ToString) -> Error {
    Error::BadSecret { name: name.to_owned(), problem: problem.to_string() }
}

pub(super) async fn password(api: &Api<Secret>, reference: &RouteAuthRef) -> Result<Credentials, Error> {
    let keys = [reference.username_key.as_str(), &reference.password_key];
    let [user, password] = values(api, &reference.name, keys).await?;
    Ok(Credentials::Password(without_line_end(&user).to_owned(), without_line_end(&password).to_owned()))
}

/// The CA certificates in a key of a Secret.
pub(super) async fn ca(api: &Api<Secret>, name: &str, key: &str) -> Result<String, Error> {
    let [pem] = values(api, name, [key]).await?;
    let pem = certificates_only(&pem);
    if pem.is_empty() {
        return Err(invalid(name, format!("key `{key}` holds no PEM certificate")));
    }
    trust::with_roots(Some(&pem), None).map_err(|error| invalid(name, error))?;
    Ok(pem)
}

/// Drops everything but certificates. A file that also holds a private key must not leave its namespace.
pub(super) fn certificates_only(pem: &str) -> String {
    let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(END)?.0));
    bodies.filter(|body| !body.contains('-')).map(|body| format!("{BEGIN}{body}{END}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_keys_are_dropped_from_a_bundle() {
        let key = "-----BEGIN PRIVATE KEY-----\nkey\n-----END PRIVATE KEY-----\n";
        let certificate = format!("{BEGIN}\none\n{END}\n");
        assert_eq!(
            certificates_only(&format!("{key}{certificate}{key}{certificate}")),
            certificate.repeat(2)
        );
        assert_eq!(certificates_only(&format!("{BEGIN}\n{key}{END}")), "");
    }
}
