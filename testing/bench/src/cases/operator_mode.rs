//! Operator mode: JWT logins per second, and memory per account.

use std::fmt::Write;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jwt::{AccountClaims, AccountLimits, KeyPair, OperatorClaims, UserAccess, UserClaims};

use super::Settings;
use crate::client::Client;
use crate::measure::{Measure, Meter, memory, memory_at_end, memory_growth};
use crate::ports::free_addresses;
use crate::server::{Launcher, Server};

/// Clients that log in at the same time.
const LOGIN_THREADS: usize = 4;
/// Issue time of all tokens, in Unix seconds.
const ISSUED_AT: i64 = 1_700_000_000;

/// A case on a server with a memory resolver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OperatorMode {
    /// Connect, log in and close, repeatedly.
    Logins,
    /// Many accounts, each loaded by one login.
    Accounts,
}

/// A user's JWT and key.
struct User {
    token: String,
    key: KeyPair,
}

impl User {
    fn log_in(&self, address: SocketAddr) -> Result<()> {
        let connect = |nonce: &str| {
            let signature = BASE64_URL_SAFE_NO_PAD.encode(self.key.sign(nonce.as_bytes())?);
            Ok(format!(r#"{{"verbose":false,"jwt":"{}","sig":"{signature}"}}"#, self.token))
        };
        Client::log_in(address, connect).map(drop)
    }
}

impl OperatorMode {
    pub(super) fn run(self, launcher: Launcher<'_>, settings: &Settings) -> Result<Vec<Measure>> {
        let count = settings.accounts as usize;
        let (server, users) = match self {
            Self::Logins => start(launcher, 1, count)?,
            Self::Accounts => start(launcher, count, 1)?,
        };
        let measures = match self {
            Self::Logins => logins(&server, &users, settings),
            Self::Accounts => accounts(launcher, &server, &users, settings),
        };
        let mut measures = measures.with_context(|| format!("server log: {}", server.log_tail()))?;
        measures.extend(memory_at_end(server.target())?);
        Ok(measures)
    }
}

/// Starts a server with a system account and `accounts` others, each with `users_each` users.
fn start(launcher: Launcher<'_>, accounts: usize, users_each: usize) -> Result<(Server, Vec<User>)> {
    let operator = KeyPair::new_operator();
    let token = OperatorClaims::new(operator.public_key()).encode(&operator, ISSUED_AT)?;
    let keys: Vec<_> = (0..=accounts).map(|_| KeyPair::new_account()).collect();
    let system = keys[0].public_key();
    let mut config =
        format!("operator: {token}\nsystem_account: {system}\nresolver: MEMORY\nresolver_preload {{\n");
    for key in &keys {
        let mut claims = AccountClaims::new(key.public_key());
        claims.nats.limits = AccountLimits::unlimited();
        writeln!(config, "{}: {}", key.public_key(), claims.encode(&operator, ISSUED_AT)?)?;
    }
    config.push_str("}\n");
    let mut users = Vec::new();
    for account in keys[1..].iter().flat_map(|key| std::iter::repeat_n(key, users_each)) {
        let key = KeyPair::new_user();
        let mut claims = UserClaims::new(key.public_key());
        claims.nats.access = UserAccess::unlimited();
        users.push(User { token: claims.encode(account, ISSUED_AT)?, key });
    }
    Ok((launcher.start_at(free_addresses(1)?[0], &config)?, users))
}

fn logins(server: &Server, users: &[User], settings: &Settings) -> Result<Vec<Measure>> {
    let target = server.target();
    let log_in_for = |duration: Duration| {
        let started = Instant::now();
        let repeat = |users: &[User]| {
            let turns = users.iter().cycle().take_while(|_| started.elapsed() < duration);
            turns.map(|user| user.log_in(target.address).map(|()| 1)).sum::<Result<u64>>()
        };
        thread::scope(|scope| {
            let shares = users.chunks(users.len().div_ceil(LOGIN_THREADS));
            let threads: Vec<_> = shares.map(|users| scope.spawn(move || repeat(users))).collect();
            let counts =
                threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?);
            counts.sum::<Result<u64>>()
        })
    };
    log_in_for(settings.warm_up())?;
    let meter = Meter::start(target)?;
    meter.finish(log_in_for(settings.duration)?)
}

/// The baseline is a server with one account, so the figure includes each account's preloaded JWT.
fn accounts(
    launcher: Launcher<'_>,
    server: &Server,
    users: &[User],
    settings: &Settings,
) -> Result<Vec<Measure>> {
    let (baseline, only) = start(launcher, 1, 1)?;
    only[0].log_in(baseline.target().address)?;
    let target = server.target();
    let meter = Meter::start(target)?;
    users.iter().try_for_each(|user| user.log_in(target.address))?;
    let mut measures = meter.finish(users.len() as u64)?;
    // Let the server free the closed connections.
    thread::sleep(settings.duration);
    let before = baseline.target().process.map(memory).transpose()?;
    measures.extend(memory_growth(target, before, users.len(), "RSS per account")?);
    Ok(measures)
}
