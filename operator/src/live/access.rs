//! Addresses, TLS settings and the system login with which the operator reaches a NatsCluster's servers.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crd::NatsCluster;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::jwts;
use super::resources::Resources;
use super::server::Server;
use crate::error::Error;
use crate::nats::client::Target;
use crate::nats::link::{Tls, When};
use crate::nats::login::Login;
use crate::nats::trust;
use crate::objects::files::{self, TlsFiles};
use crate::objects::identity::Identity;
use crate::objects::secrets::text;

/// The timeout of each step of a request to a server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// How to reach the servers of one cluster, and as whom.
#[derive(Clone)]
pub struct Access {
    identity: Identity,
    port: u16,
    login: Login,
    tls: Option<Arc<ClientConfig>>,
    /// The spec asks for TLS, but its Secret does not exist. Only pods that do not mount it can be reached.
    is_certificate_missing: bool,
    /// For the pods that mount a retired certificate. The rollout cannot replace them without their reports.
    retired: Vec<(TlsFiles, Arc<ClientConfig>)>,
    restart_hash: String,
}

impl Access {
    /// Access with the login and certificates that were observed; `None` before there are any.
    ///
    /// # Errors
    /// When a certificate cannot be read.
    pub fn new(identity: &Identity, cluster: &NatsCluster, live: &Resources) -> Result<Option<Self>, Error> {
        let (Some(operator), Some(config)) = (&live.operator, &live.config) else {
            return Ok(None);
        };
        let (Some(user), Some(password)) = (text(operator, "username"), text(operator, "password")) else {
            return Ok(None);
        };
        let login = match &cluster.spec.auth.jwt {
            Some(jwt) => jwts::user(jwt, live.jwts.as_ref(), &cluster.spec.auth.system_account)?.login,
            None => Login::Password { user, password },
        };
        let own = live.operator_certificate.as_ref();
        let own = own.and_then(|own| text(own, "tls.crt").zip(text(own, "tls.key")));
        let trust = |authority: Option<&str>, chain: String, key: String| {
            let known = format!("{}\n{chain}", config.known);
            let (chain, key) = own.clone().unwrap_or((chain, key));
            trust::client_config(authority, &known, &chain, &key)
        };
        // A retired Secret that has become unusable must not cut off the servers that no longer mount it.
        let retired = live.retired_certificates.iter().filter_map(|(files, secret)| {
            let config = trust(None, text(secret, &files.cert_key)?, text(secret, &files.key_key)?);
            Some((files.clone(), config.ok()?))
        });
        let current = live.certificates.iter().find(|(files, _)| files.listener == files::CLIENTS);
        let tls = match current {
            None | Some((_, None)) => None,
            Some((files, Some(secret))) => {
                let (Some(chain), Some(key)) = (text(secret, &files.cert_key), text(secret, &files.key_key))
                else {
                    return Ok(None);
                };
                let authority = files.ca_key.as_ref().and_then(|key| text(secret, key));
                let authority = authority.or_else(|| files.builtin.then(|| text(secret, "ca.crt")).flatten());
                Some(trust(authority.as_deref(), chain, key)?)
            }
        };
        Ok(Some(Self {
            identity: identity.clone(),
            port: u16::try_from(cluster.spec.clients.port).unwrap_or_default(),
            login,
            tls,
            is_certificate_missing: matches!(current, Some((_, None))),
            retired: retired.collect(),
            restart_hash: config.restart_hash.clone(),
        }))
    }

    /// How to connect to a server; `None` while its pod has no address, or its certificate is unknown.
    #[must_use]
    pub fn target(&self, server: &Server) -> Option<Target> {
        let ip: IpAddr = server.ip.as_deref()?.parse().ok()?;
        let retired = self.retired.iter().find(|(files, _)| server.client_tls.as_ref() == Some(files));
        let tls = match retired.map(|(_, config)| config).or(self.tls.as_ref()) {
            None if self.is_certificate_missing && server.client_tls.is_some() => return None,
            None => None,
            Some(config) => Some(Tls {
                config: Arc::clone(config),
                server_name: Some(ServerName::try_from(self.identity.pod_host(&server.pod)).ok()?),
                // A server that started before TLS was enabled uses plain text until it is replaced.
                when: if server.restart_hash == self.restart_hash { When::Required } else { When::Expected },
            }),
        };
        Some(Target {
            address: SocketAddr::new(ip, server.client_port.unwrap_or(self.port)),
            tls,
            login: self.login.clone(),
            timeout: REQUEST_TIMEOUT,
        })
    }
}
