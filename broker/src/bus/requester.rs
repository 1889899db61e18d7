//! Describes the sender of a request, for the header of [`super::request_info`] and for latency measurements.

use api::event::ClientInfo;

use super::client_snapshot::requester_info;
use super::request_info::{get, set};
use super::worker::is_pull;
use super::{Bus, Leafnode, Link, Message, Origin, leafnodes};
use crate::base::convert::time;

/// End of a reply whose requestor has to be known as it was.
const FAST_BATCH_SUFFIX: &[u8] = b".$FI";

/// The local client or leafnode that sent a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Requester<'a> {
    pub(super) origin: Origin<'a>,
    pub(super) bus: &'a Bus,
}

/// Properties of an imported request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request<'a> {
    /// The requesting account.
    pub(super) importer: &'a str,
    /// Subject in the exporting account.
    pub(super) subject: &'a [u8],
    /// Reply subject in the first account of the chain.
    pub(super) reply: Option<&'a [u8]>,
    /// Whether the first import of the chain shares client details.
    pub(super) shared_first: bool,
    /// So does this one.
    pub(super) shared_here: bool,
    /// The service is one of the system account.
    pub(super) for_system: bool,
}

/// Describes the requester: account and RTT, and all details if shared. `before` is the previous hop's
/// description.
pub(super) fn describe(
    requester: Option<Requester<'_>>,
    before: Option<&ClientInfo>,
    request: &Request<'_>,
) -> ClientInfo {
    let mut info = match before {
        Some(before) => ClientInfo { service: request.importer.to_owned(), ..before.clone() },
        None => first(requester, request),
    };
    let is_shared_later = before.is_some() && request.shared_here;
    if !request.shared_first && (is_shared_later || request.for_system) {
        add_server(&mut info, requester);
    }
    // With the reply subject of a pull, a leader on another server notices that the client has unsubscribed.
    let is_needed = |reply: &&[u8]| reply.ends_with(FAST_BATCH_SUFFIX) || is_pull(request.subject);
    if let Some(reply) = request.reply.filter(is_needed) {
        info.reply = String::from_utf8_lossy(reply).into_owned();
    }
    info
}

fn first(requester: Option<Requester<'_>>, request: &Request<'_>) -> ClientInfo {
    let mut info = ClientInfo { account: request.importer.to_owned(), ..ClientInfo::default() };
    if let Some(requester) = requester {
        let rtt = match requester.origin {
            Origin::Client(client) => client.rtt(),
            Origin::Leafnode(link) => link.rtt(),
            _ => None,
        };
        info.rtt = rtt.unwrap_or_default();
        if request.shared_first {
            info = ClientInfo {
                account: info.account,
                ..details(requester.bus, requester.origin).unwrap_or_default()
            };
        }
    }
    info
}

/// The account and round-trip time of a local client or leafnode.
pub(super) fn brief(origin: Origin<'_>) -> Option<ClientInfo> {
    let (account, rtt) = match origin {
        Origin::Client(client) => {
            (client.binding().map(|binding| binding.account.name().to_owned()), client.rtt())
        }
        Origin::Leafnode(link) => (link.leafnode().map(|leaf| leaf.account.name().to_owned()), link.rtt()),
        Origin::Route(_) | Origin::Gateway(_) | Origin::Internal => return None,
    };
    Some(ClientInfo {
        account: account.unwrap_or_default(),
        rtt: rtt.unwrap_or_default(),
        ..ClientInfo::default()
    })
}

/// The full description of a local client or leafnode.
pub(super) fn details(bus: &Bus, origin: Origin<'_>) -> Option<ClientInfo> {
    let mut info = match origin {
        Origin::Client(client) => requester_info(client),
        Origin::Leafnode(link) => leafnode_info(link, brief(origin)?),
        Origin::Route(_) | Origin::Gateway(_) | Origin::Internal => return None,
    };
    add_server(&mut info, Some(Requester { origin, bus }));
    Some(info)
}

fn leafnode_info(link: &Link, brief: ClientInfo) -> ClientInfo {
    ClientInfo {
        start: time(link.started_unix),
        host: link.peer.ip().to_string(),
        id: link.id,
        user: link.leafnode().map(Leafnode::user).unwrap_or_default().to_owned(),
        name: link.agreement.peer_name.clone(),
        kind: leafnodes::KIND.to_owned(),
        ..brief
    }
}

/// The payload with a header that names the account of `origin`, and the new length of its header block.
pub(super) fn mark(message: &Message<'_>, origin: Origin<'_>) -> (Vec<u8>, usize) {
    set(message, &brief(origin).unwrap_or_default())
}

/// Gives the requester's account the name that it has on a leafnode. Returns the new payload and header length, or
/// `None` if nothing changes.
pub(super) fn for_leafnode(message: &Message<'_>, leaf: &Leafnode) -> Option<(Vec<u8>, usize)> {
    let remote = leaf.remote_account().filter(|name| *name != leaf.account.name())?;
    let info = get(message).filter(|info| info.account == leaf.account.name())?;
    Some(set(message, &ClientInfo { account: remote.to_owned(), ..info }))
}

fn add_server(info: &mut ClientInfo, requester: Option<Requester<'_>>) {
    let Some(Requester { bus, .. }) = requester else { return };
    info.server.clone_from(&bus.identity.name);
    info.cluster = bus.cluster_name().unwrap_or_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_service_hears_of_the_first_and_of_the_account_in_between() {
        let request = Request {
            importer: "A",
            subject: b"s",
            reply: Some(b"x.$FI"),
            shared_first: false,
            shared_here: false,
            for_system: false,
        };
        let first = describe(None, None, &request);
        assert_eq!(
            (first.account.as_str(), first.service.as_str(), first.reply.as_str()),
            ("A", "", "x.$FI")
        );
        let second = describe(None, Some(&first), &Request { importer: "B", ..request });
        let facts = (second.account.as_str(), second.service.as_str(), second.reply.as_str());
        assert_eq!(facts, ("A", "B", "x.$FI"));
    }

    #[test]
    fn a_pull_request_shows_its_reply_subject_and_other_requests_do_not() {
        for (subject, shown) in [
            ("$JS.API.CONSUMER.MSG.NEXT.S.c", "inbox"),
            ("$JS.hub.API.CONSUMER.MSG.NEXT.S.c", "inbox"),
            ("$JS.API.CONSUMER.INFO.S.c", ""),
            ("orders", ""),
        ] {
            let request = Request {
                importer: "A",
                subject: subject.as_bytes(),
                reply: Some(b"inbox"),
                shared_first: false,
                shared_here: false,
                for_system: false,
            };
            assert_eq!(describe(None, None, &request).reply, shown, "{subject}");
        }
    }
}
