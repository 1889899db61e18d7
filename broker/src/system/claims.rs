//! The `$SYS.REQ.CLAIMS` API: updates, deletes, lists and looks up account JWTs.

use std::sync::Arc;

use config::options::Resolver as Kind;
use serde_json::{Value, json};

use super::answer::encode;
use super::{SystemService, server_info};
use crate::auth::resolver::{Inbox, PACK_QUEUE, PACK_SUBJECT, Received, Resolver, TokenError, UpdateError};
use crate::base::text_file;
use crate::bus::Account;

const UPDATE: &str = "$SYS.REQ.CLAIMS.UPDATE";
const DELETE: &str = "$SYS.REQ.CLAIMS.DELETE";
const LIST: &str = "$SYS.REQ.CLAIMS.LIST";
const ACCOUNT_UPDATES: [&str; 2] = ["$SYS.REQ.ACCOUNT.*.CLAIMS.UPDATE", "$SYS.ACCOUNT.*.CLAIMS.UPDATE"];
const LOOKUP: &str = "$SYS.REQ.ACCOUNT.*.CLAIMS.LOOKUP";

/// Bytes of updates and deletions that may wait.
const CHANGES_BYTES_MAX: usize = 32 << 20;
/// Bytes of lookups and lists, and of pack requests, that may wait.
const READS_BYTES_MAX: usize = 1 << 20;

struct ClaimsApi {
    service: Arc<SystemService>,
    resolver: Arc<Resolver>,
    system: Arc<Account>,
    is_cache: bool,
}

impl SystemService {
    /// Subscribes to the requests that this kind of resolver supports.
    pub fn serve_claims(self: &Arc<Self>, resolver: Arc<Resolver>) {
        let Some(system) = self.bus.accounts.system() else { return };
        let options = self.bus.options();
        let is_cache = matches!(options.trust.resolver, Some(Kind::Cache(_)));
        let api = Arc::new(ClaimsApi { service: Arc::clone(self), resolver, system, is_cache });
        // Separate queues keep lookups from waiting for the disk or for a slow receiver of a pack.
        let serve = |subjects: &[&str], group, bytes_max| {
            let mut inbox = Inbox::new(&self.bus, &api.system, subjects, group, bytes_max);
            let api = Arc::clone(&api);
            tokio::spawn(async move {
                while let Some(request) = inbox.next().await {
                    api.handle(&request).await;
                }
            });
        };
        let changes = [ACCOUNT_UPDATES[0], ACCOUNT_UPDATES[1], UPDATE, DELETE];
        match options.trust.resolver {
            Some(Kind::Full(_)) => {
                serve(&changes, None, CHANGES_BYTES_MAX);
                serve(&[LIST, LOOKUP], None, READS_BYTES_MAX);
                serve(&[PACK_SUBJECT], Some(PACK_QUEUE), READS_BYTES_MAX);
            }
            Some(Kind::Cache(_)) => {
                serve(&changes, None, CHANGES_BYTES_MAX);
                serve(&[LIST], None, READS_BYTES_MAX);
            }
            _ => serve(&ACCOUNT_UPDATES, None, CHANGES_BYTES_MAX),
        }
    }
}

impl ClaimsApi {
    async fn handle(&self, request: &Received) {
        let body = || text_file::decode(&request.body);
        // The account is the token before `CLAIMS`.
        let account = request.subject.rsplit('.').nth(2).unwrap_or_default();
        let response = match (request.subject.as_str(), &request.reply) {
            (UPDATE, _) => self.update(None, body()).await,
            (DELETE, _) => match self.resolver.delete(body()).await {
                Ok(count) => self.success("", &format!("deleted {count} accounts")),
                Err(error) => self.failure("", &error.to_string()),
            },
            (subject, _) if subject.ends_with(".UPDATE") => self.update(Some(account), body()).await,
            (_, None) => return,
            (LIST, _) => self.envelope("data", self.resolver.list().into()),
            (PACK_SUBJECT, Some(reply)) => {
                return self.resolver.send_pack(&self.system, reply, &request.body).await;
            }
            _ => self.resolver.stored(account).await.unwrap_or_default().into_bytes(),
        };
        if let Some(reply) = &request.reply {
            self.service.bus.publish(&self.system, reply, None, &response);
        }
    }

    async fn update(&self, name: Option<&str>, token: String) -> Vec<u8> {
        let (account, result) = self.resolver.update(name.map(str::to_owned), token).await;
        let account = account.as_deref().unwrap_or("n/a");
        let cache = if self.is_cache { " cache" } else { "" };
        match result {
            Ok(true) => self.success(account, &format!("jwt updated{cache}")),
            Ok(false) => self.success(account, &format!("jwt update{cache} skipped")),
            Err(UpdateError::Token(TokenError::Invalid(error))) => {
                let prefix = if self.is_cache { "jwt update cache" } else { "jwt" };
                self.failure(account, &format!("{prefix} validation failed - {error}"))
            }
            Err(error) => self.failure(account, &format!("jwt update{cache} resulted in error - {error}")),
        }
    }

    fn success(&self, account: &str, message: &str) -> Vec<u8> {
        tracing::debug!("{message} {account}");
        self.envelope("data", with_account(account, json!({"code": 200, "message": message})))
    }

    fn failure(&self, account: &str, description: &str) -> Vec<u8> {
        tracing::error!("Claims request for account {:?}: {description}", format!("{account:.60}"));
        self.envelope("error", with_account(account, json!({"code": 500, "description": description})))
    }

    fn envelope(&self, field: &str, content: Value) -> Vec<u8> {
        let mut response = json!({"server": server_info(&self.service)});
        response[field] = content;
        encode(&response).unwrap_or_default()
    }
}

fn with_account(account: &str, mut status: Value) -> Value {
    if !account.is_empty() {
        status["account"] = account.into();
    }
    status
}
