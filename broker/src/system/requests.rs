//! Requests to the server: the subjects that it subscribes to, and their handlers.

use std::sync::Arc;

use api::event::{ServerApiResponse, ServerId, StatszMessage, decode_request};
use api::monitor::{
    AccountzOptions, ConnzOptions, DemandzOptions, Empty, GatewayzOptions, HealthzOptions, IpqueueszOptions,
    JszOptions, LeafzOptions, RaftzOptions, RoutezOptions, SubszOptions,
};

use super::account_requests::{self, AccountHandler};
use super::answer::{Answer, page, plain};
use super::queue::{Delivered, Queue};
use super::{actions, demand, events, server_info, subscribers, user};
use crate::bus::{Envelope, Publisher, content_encoding};
use crate::report::{
    PageError, accounts, connz, gatewayz, health, jsz, leafz, raftz, routez, runtime, statsz, subsz, varz,
};
use crate::system::SystemService;

const SERVER: &str = "$SYS.REQ.SERVER.";
const PING: &str = "PING";
const ACCOUNT: &str = "$SYS.REQ.ACCOUNT.";
const RELOAD: &str = "RELOAD";
const USER_INFO: &str = "$SYS.REQ.USER.INFO";
const COUNT_EVERYWHERE: &str = "$SYS.DEBUG.SUBSCRIBERS";

/// Builds a response from the request body. `None` sends no response.
type Handler = fn(&SystemService, &[u8]) -> Option<Answer>;

/// Requests to one server by its id, or to all by `PING`.
const PAGES: [(&str, Handler); 16] = [
    ("IDZ", identity),
    ("STATSZ", statistics),
    ("VARZ", |service, body| page(service, body, |_: &Empty| Ok(varz::varz(&service.reporter)))),
    ("CONNZ", |service, body| {
        page(service, body, |options: &ConnzOptions| connz::connz(&service.reporter, options))
    }),
    ("DEMANDZ", |service, body| {
        page(service, body, |options: &DemandzOptions| demand::demandz(service, options))
    }),
    ("ROUTEZ", |service, body| {
        page(service, body, |options: &RoutezOptions| Ok(routez::routez(&service.reporter, options)))
    }),
    ("SUBSZ", |service, body| {
        page(service, body, |options: &SubszOptions| subsz::subsz(&service.reporter, options))
    }),
    ("HEALTHZ", |service, body| {
        page(service, body, |options: &HealthzOptions| Ok(health::healthz(&service.reporter, options)))
    }),
    ("ACCOUNTZ", |service, body| {
        page(service, body, |options: &AccountzOptions| accounts::accountz(&service.reporter, options))
    }),
    ("GATEWAYZ", |service, body| {
        page(service, body, |options: &GatewayzOptions| Ok(gatewayz::gatewayz(&service.reporter, options)))
    }),
    ("LEAFZ", |service, body| {
        page(service, body, |options: &LeafzOptions| Ok(leafz::leafz(&service.reporter, options)))
    }),
    ("JSZ", |service, body| page(service, body, |options: &JszOptions| jsz::jsz(&service.reporter, options))),
    ("RAFTZ", |service, body| {
        page(service, body, |options: &RaftzOptions| match raftz::raftz(&service.reporter, options) {
            Err(PageError::NoRaftGroups) => Ok(api::monitor::Raftz::new()),
            result => result,
        })
    }),
    ("IPQUEUESZ", |service, body| {
        page(service, body, |options: &IpqueueszOptions| Ok(runtime::ipqueuesz(&service.reporter, options)))
    }),
    ("EXPVARZ", |service, body| page(service, body, |_: &Empty| Ok(runtime::expvarz()))),
    ("PROFILEZ", |service, body| page(service, body, |_: &Empty| Ok(runtime::profilez()))),
];

/// Requests to one server that make it do something.
const ACTIONS: [(&str, Handler); 2] = [("KICK", actions::kick), ("LDM", actions::lame_duck)];

/// A parsed system request.
#[derive(Debug)]
enum Request {
    /// Something of the server.
    Server(Handler),
    /// To read the configuration again.
    Reload,
    /// Something of an account.
    Account(String, AccountHandler),
    /// The requester's user info.
    UserInfo,
    /// How many subscribe to a subject here.
    CountHere,
    /// How many subscribe to a subject on all servers.
    CountEverywhere,
}

/// Everything the server of that id subscribes to.
pub(super) fn subjects(id: &str) -> Vec<String> {
    let mut subjects = vec![
        format!("{SERVER}{PING}"),
        format!("{SERVER}{id}.{RELOAD}"),
        format!("{ACCOUNT}{}", subscribers::COUNT_HERE),
        USER_INFO.to_owned(),
        COUNT_EVERYWHERE.to_owned(),
    ];
    for (name, _) in PAGES {
        subjects.push(format!("{SERVER}{PING}.{name}"));
        subjects.push(format!("{SERVER}{id}.{name}"));
    }
    subjects.extend(ACTIONS.iter().map(|(name, _)| format!("{SERVER}{id}.{name}")));
    subjects.extend(account_requests::PAGES.iter().map(|(name, _)| format!("{ACCOUNT}*.{name}")));
    subjects
}

impl Request {
    /// Reads a subject that `subjects` covers.
    fn parse(subject: &[u8]) -> Option<Self> {
        let subject = std::str::from_utf8(subject).ok()?;
        if let Some(rest) = subject.strip_prefix(SERVER) {
            let name = if rest == PING { "STATSZ" } else { rest.split_once('.')?.1 };
            if name == RELOAD {
                return Some(Self::Reload);
            }
            return find(&PAGES, name).or_else(|| find(&ACTIONS, name)).map(Self::Server);
        }
        if let Some(rest) = subject.strip_prefix(ACCOUNT) {
            if rest == subscribers::COUNT_HERE {
                return Some(Self::CountHere);
            }
            let (account, name) = rest.split_once('.')?;
            return find(&account_requests::PAGES, name)
                .map(|handler| Self::Account(account.to_owned(), handler));
        }
        match subject {
            USER_INFO => Some(Self::UserInfo),
            COUNT_EVERYWHERE => Some(Self::CountEverywhere),
            _ => None,
        }
    }
}

fn find<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|(candidate, _)| *candidate == name).map(|(_, handler)| *handler)
}

/// Answers requests one after the other, for the life of the server.
pub(super) async fn serve(service: Arc<SystemService>, queue: Arc<Queue>) {
    loop {
        let message = queue.next().await;
        match Request::parse(&message.subject) {
            None => {}
            Some(Request::Reload) => {
                let answer = actions::reload(&service, &message.body).await;
                reply(&service, &message, answer);
            }
            Some(Request::CountEverywhere) => subscribers::count_everywhere(&service, &message),
            Some(request) => {
                let service = Arc::clone(&service);
                // Large documents are slow to build, so they use a blocking thread.
                let made = tokio::task::spawn_blocking(move || {
                    let _order =
                        message.subject.ends_with(b".CONNS").then(|| service.connection_reports.lock());
                    let answer = answer(&service, &request, &message);
                    reply(&service, &message, answer);
                });
                if let Err(e) = made.await {
                    tracing::error!("system request failed: {e}");
                }
            }
        }
    }
}

fn answer(service: &SystemService, request: &Request, message: &Delivered) -> Option<Answer> {
    match request {
        Request::Server(handler) => handler(service, &message.body),
        Request::Account(name, handler) => handler(service, name, &message.body),
        Request::UserInfo => user::info(service, message).map(Answer::Plain),
        Request::CountHere => subscribers::count_here(service, &message.body).map(Answer::Plain),
        Request::Reload | Request::CountEverywhere => unreachable!("not a page"),
    }
}

/// Sends a response. Statistics requested without a reply subject go to the periodic subject.
fn reply(service: &SystemService, message: &Delivered, answer: Option<Answer>) {
    let (Some(answer), Some(account)) = (answer, service.bus.accounts.system()) else { return };
    let statistics = message.subject.ends_with(b".STATSZ") || message.subject.ends_with(b".PING");
    let periodic = || statistics.then(|| events::statistics_subject(service).into_bytes());
    let Some(to) = &message.reply.clone().or_else(periodic).filter(|to| subject::is_literal(to)) else {
        return;
    };
    let encoded = match answer {
        Answer::Data(json) => content_encoding::encode(json, message.encoding),
        Answer::Plain(json) => content_encoding::encode(json, None),
    };
    match &encoded {
        Ok((headers, payload)) => {
            let mut publisher = Publisher::new(Arc::clone(&service.bus));
            publisher.send(&account, &Envelope { to, subject: to, reply: None, headers, payload });
            publisher.flush();
        }
        Err(error) => tracing::error!("error compressing a system response: {error}"),
    }
}

/// Name and id, the only answer without an envelope.
fn identity(service: &SystemService, body: &[u8]) -> Option<Answer> {
    let info = server_info(service);
    match decode_request::<Empty>(body) {
        Ok((filter, _)) if !filter.selects(&info) => None,
        Ok(_) => plain(&ServerId { name: info.name, host: info.host, id: info.id }),
        Err(error) => plain(&ServerApiResponse::<Empty>::unreadable(info, &error)),
    }
}

/// Responds with the server's statistics.
fn statistics(service: &SystemService, body: &[u8]) -> Option<Answer> {
    let info = server_info(service);
    match decode_request::<Empty>(body) {
        Ok((filter, _)) if !filter.selects(&info) => None,
        Ok(_) => plain(&StatszMessage { server: info, statsz: statsz::statsz(&service.reporter) }),
        Err(error) => plain(&ServerApiResponse::<Empty>::unreadable(info, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subject_that_is_subscribed_to_is_understood() {
        for subject in subjects("NAAA") {
            assert!(subject::is_valid(subject.as_bytes()), "{subject}");
            let published = subject.replace('*', "ACC");
            assert!(Request::parse(published.as_bytes()).is_some(), "{subject}");
        }
    }

    #[test]
    fn an_account_is_named_by_the_subject() {
        let request = Request::parse(b"$SYS.REQ.ACCOUNT.APP.INFO");
        assert!(matches!(request, Some(Request::Account(name, _)) if name == "APP"));
        for unknown in ["$SYS.REQ.SERVER.N.NOPE", "$SYS.REQ.ACCOUNT.INFO", "$SYS.REQ.OTHER", ""] {
            assert!(Request::parse(unknown.as_bytes()).is_none(), "{unknown}");
        }
    }
}
