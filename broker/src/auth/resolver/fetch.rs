//! Fetches the JWT of one account.

use std::sync::Arc;

use config::options::Resolver as Kind;

use super::changes::Writer;
use super::flights::{Cause, Pending};
use super::installer::Job;
use super::key::AccountKey;
use super::verify::Verified;
use super::{Inbox, LookupError, Resolver};
use crate::base::{clock, text_file};
use crate::bus::accounts::AccountSpec;
use crate::transport::http_client::{HttpClient, HttpError, redact};

/// Open fetches above which a login cannot start a request to an account server or to peers.
const FLIGHTS_MAX: usize = 4096;
/// Bytes of replies to one lookup that may wait.
const REPLIES_BYTES_MAX: usize = 2 * jwt::TOKEN_BYTES_MAX;

type Fetched = Result<Arc<AccountSpec>, LookupError>;

impl Resolver {
    /// Starts to fetch an account, unless that is already happening. Does not block.
    pub(super) fn load(&self, key: AccountKey, cause: Cause) -> Result<Pending, LookupError> {
        // Logins with made-up keys must not keep out the accounts that this server has.
        let is_local = self.directory.as_ref().is_some_and(|directory| directory.contains(key))
            || self.bus.options().trust.preload.contains_key(key.as_str());
        let max = if cause == Cause::Login && !is_local { FLIGHTS_MAX } else { usize::MAX };
        let (pending, new) = self.flights.join(key, cause, max).ok_or(LookupError::Busy)?;
        if let Some(flight) = new {
            let resolver = self.shared();
            self.runtime.spawn(async move {
                let result = resolver.fetch(key).await;
                resolver.submit(Job::Fetched { key, flight, result });
            });
        }
        Ok(pending)
    }

    async fn fetch(&self, key: AccountKey) -> Fetched {
        if let Some(http) = self.http.load_full() {
            let text = self.remotely(Box::pin(self.get(&http, key))).await?;
            return self.run_blocking(move |resolver| resolver.spec(key, &text)).await;
        }
        let local = self.run_blocking(move |resolver| resolver.read_local(key)).await;
        if self.directory.is_none() || local.as_ref().is_ok_and(|spec| spec.is_valid(clock::unix_seconds())) {
            return local;
        }
        match self.remotely(Box::pin(self.ask_peers(key))).await {
            Ok(()) => self.run_blocking(move |resolver| resolver.read_local(key)).await,
            Err(error) if matches!(local, Err(LookupError::NotFound)) => Err(error),
            Err(_) => local,
        }
    }

    /// Limits the concurrency and the duration of a request.
    async fn remotely<T>(
        &self,
        request: impl Future<Output = Result<T, LookupError>>,
    ) -> Result<T, LookupError> {
        let limited = async {
            let _permit = self.remote.enter(Some(self.timeout())).await;
            request.await
        };
        tokio::time::timeout(self.timeout(), limited).await.unwrap_or(Err(LookupError::Timeout))
    }

    fn read_local(&self, key: AccountKey) -> Fetched {
        let text = match &self.directory {
            Some(directory) => directory.read(key).map_err(|error| LookupError::Source(error.to_string()))?,
            None => self.bus.options().trust.preload.get(key.as_str()).cloned(),
        };
        self.spec(key, &text.ok_or(LookupError::NotFound)?)
    }

    pub(super) fn spec(&self, key: AccountKey, text: &str) -> Fetched {
        let options = self.bus.options();
        Ok(Verified::decode(&options, key, text)?.into_spec(&options))
    }

    /// Requests the base URL of a URL resolver, so that a wrong address is reported before the first login.
    pub(super) async fn probe_account_server(&self) {
        let options = self.bus.options();
        let (Some(http), Some(Kind::Url(base))) = (self.http.load_full(), &options.trust.resolver) else {
            return;
        };
        if let Err(error) = http.get(base.expose(), None).await.and_then(|response| response.ok()) {
            tracing::warn!("Cannot fetch the resolver's base URL {}: {error}", redact(base.expose()));
        }
    }

    async fn get(&self, http: &HttpClient, key: AccountKey) -> Result<String, LookupError> {
        let options = self.bus.options();
        let Some(Kind::Url(base)) = &options.trust.resolver else { return Err(LookupError::NotFound) };
        let url = format!("{}{key}", base.expose());
        match http.get(&url, None).await.and_then(|response| response.ok()) {
            Ok(body) => Ok(text_file::decode(&body)),
            Err(HttpError::Status(404)) => Err(LookupError::NotServed(redact(&url))),
            Err(error) => Err(LookupError::Source(format!("cannot fetch {}: {error}", redact(&url)))),
        }
    }

    /// Stores the first acceptable JWT that a peer returns. Peers without the account reply with no body.
    async fn ask_peers(&self, key: AccountKey) -> Result<(), LookupError> {
        let system = self.bus.accounts.system().ok_or(LookupError::NotFound)?;
        let subject = format!("$SYS.REQ.ACCOUNT.{key}.CLAIMS.LOOKUP");
        let reply = self.reply_subject();
        let mut replies = Inbox::new(&self.bus, &system, &[&reply], None, REPLIES_BYTES_MAX);
        let mut failure = LookupError::NotFound;
        let receivers = self.bus.publish(&system, subject.as_bytes(), Some(reply.as_bytes()), b"") as usize;
        // A gateway counts as one receiver, but every server behind it may reply.
        let gateways = &self.bus.gateways;
        let more = gateways.servers().len().saturating_sub(gateways.outbounds().len());
        let replies_max = if receivers == 0 { 0 } else { receivers + more };
        for _ in 0..replies_max {
            let Some(message) = replies.next().await.filter(|message| !message.body.is_empty()) else {
                continue;
            };
            let text = String::from_utf8_lossy(&message.body).into_owned();
            match self.run_blocking(move |resolver| resolver.merge(key, &text, Writer::Peer)).await {
                Ok(Some(_)) => return Ok(()),
                Ok(None) => {}
                Err(error) => failure = LookupError::Source(error.to_string()),
            }
        }
        Err(failure)
    }

    pub(super) fn reply_subject(&self) -> String {
        format!("$SYS._INBOX.{}.{}", self.bus.identity.id, self.bus.next_id())
    }
}
