//! The state of each link, from what the servers report. Pure. No other decision depends on it, so a link that is
//! down delays neither rollouts nor readiness.

use crd::conditions::{ConditionType, Finding, Reason, Status, finding};
use crd::nats_cluster::status::{Link, LinkType};
use kube::runtime::events::{Event, EventType};

use crate::cluster::observed::remote::{Problem, Remotes};
use crate::events;
use crate::live::server::{Server, count};
use crate::nats::links::Connections;

/// One link, with a reason that can go into a condition.
struct State<'a> {
    type_: LinkType,
    name: &'a str,
    reason: Reason,
    connected: i32,
    message: String,
}

/// The status entries and the condition.
#[must_use]
pub fn assess(remotes: &Remotes, servers: &[Server]) -> (Vec<Link>, Finding) {
    let gateways = remotes.gateways.iter().map(|gateway| {
        let target = gateway.problem.as_ref().map_or_else(|| Ok(gateway.urls.join(", ")), Err);
        state((LinkType::Gateway, &gateway.name), target, servers, |it| it.gateways.contains(&gateway.name))
    });
    let leafnodes = remotes.leafnodes.iter().map(|leafnode| {
        let target = leafnode.hub.as_ref().map(|hub| hub.urls.join(", "));
        let key = leafnode.hub.as_ref().ok().map(|hub| (leafnode.account().to_owned(), hub.address()));
        let is_connected = |it: &Connections| key.as_ref().is_some_and(|key| it.hubs.contains(key));
        state((LinkType::Leafnode, &leafnode.spec.name), target, servers, is_connected)
    });
    let states: Vec<State<'_>> = gateways.chain(leafnodes).collect();
    let entry = |state: &State<'_>| Link {
        type_: state.type_,
        name: state.name.to_owned(),
        state: state.reason.as_str().to_owned(),
        connected_servers: state.connected,
        message: state.message.clone(),
    };
    (states.iter().map(entry).collect(), condition(&states))
}

fn state<'a>(
    (type_, name): (LinkType, &'a str),
    target: Result<String, &Problem>,
    servers: &[Server],
    is_connected: impl Fn(&Connections) -> bool,
) -> State<'a> {
    let answering = count(servers, |server| server.links.is_some());
    let connected = count(servers, |server| server.links.as_ref().is_some_and(&is_connected));
    let (reason, message) = match target {
        Err(problem) => (problem.reason, problem.message.clone()),
        Ok(_) if answering == 0 => (Reason::NoServers, "no server answers".to_owned()),
        Ok(urls) if connected == 0 => (
            Reason::Disconnected,
            format!("no server is connected to {urls}; the servers' logs give the cause"),
        ),
        Ok(urls) if connected < answering => (
            Reason::PartiallyConnected,
            format!("{connected} of {answering} servers are connected to {urls}"),
        ),
        Ok(urls) => (Reason::Connected, format!("connected to {urls}")),
    };
    State { type_, name, reason, connected, message }
}

/// Takes the reason of the worst link, and lists all that are not connected.
fn condition(states: &[State<'_>]) -> Finding {
    let ranks = [Reason::Disconnected, Reason::PartiallyConnected, Reason::NoServers, Reason::Connected];
    let Some(worst) = states.iter().min_by_key(|it| ranks.iter().position(|rank| *rank == it.reason)) else {
        return finding(ConditionType::LinksConnected, true, Reason::NoLinks, "the cluster has no remotes");
    };
    let status = match worst.reason {
        Reason::Connected => {
            return finding(
                ConditionType::LinksConnected,
                true,
                Reason::Connected,
                "every link is connected",
            );
        }
        Reason::NoServers => Status::Unknown,
        _ => Status::False,
    };
    let down = states.iter().filter(|state| state.reason != Reason::Connected);
    let messages: Vec<String> = down.map(|state| describe(state.type_, state.name, &state.message)).collect();
    finding(ConditionType::LinksConnected, status, worst.reason, messages.join("; "))
}

fn describe(type_: LinkType, name: &str, message: &str) -> String {
    match type_ {
        LinkType::Gateway => format!("gateway `{name}`: {message}"),
        LinkType::Leafnode => format!("leafnode remote `{name}`: {message}"),
    }
}

/// The events for the links that came up, went down or got another problem. A server that is still connecting
/// after its start causes none.
#[must_use]
pub fn transitions(old: &[Link], new: &[Link]) -> Vec<Event> {
    let is_up = |state: Reason| matches!(state, Reason::Connected | Reason::PartiallyConnected);
    let event = |link: &Link| {
        let before = old.iter().find(|old| (old.type_, &old.name) == (link.type_, &link.name));
        let before = before.and_then(|old| Reason::parse(&old.state)).unwrap_or(Reason::NoServers);
        let (type_, reason) = match Reason::parse(&link.state)? {
            now if now == before || now == Reason::NoServers => return None,
            now if is_up(now) && is_up(before) => return None,
            now if is_up(now) => (EventType::Normal, "LinkUp"),
            Reason::Disconnected if !is_up(before) => return None,
            _ => (EventType::Warning, events::LINK_DOWN),
        };
        // Events with the same action are merged into one series, which keeps only the first note.
        let action = describe(link.type_, &link.name, &link.state);
        Some(events::event(type_, reason, &action, describe(link.type_, &link.name, &link.message)))
    };
    new.iter().filter_map(event).collect()
}

#[cfg(test)]
mod tests {
    use crd::nats_cluster::links::LeafnodeRemote;

    use super::*;
    use crate::cluster::observed::remote::{Gateway, Hub, Leafnode};

    /// Each server is silent, or connected to the gateway `west` or not.
    fn gateway(problem: Option<Reason>, servers: &[Option<bool>]) -> (Vec<Link>, Finding) {
        let problem = problem.map(|reason| Problem::new(reason, "why".to_owned()));
        let gateways = vec![Gateway { name: "west".to_owned(), problem, ..Gateway::default() }];
        let connections = |is_up: bool| Connections {
            gateways: [if is_up { "west" } else { "north" }.to_owned()].into(),
            ..Connections::default()
        };
        let servers = servers.iter().map(|it| Server { links: it.map(connections), ..Server::default() });
        assess(&Remotes { gateways, ..Remotes::default() }, &servers.collect::<Vec<_>>())
    }

    #[test]
    fn only_servers_that_answer_count() {
        for (servers, status, reason) in [
            (&[Some(true), None][..], Status::True, Reason::Connected),
            (&[Some(true), Some(false)], Status::False, Reason::PartiallyConnected),
            (&[Some(false), None], Status::False, Reason::Disconnected),
            (&[None], Status::Unknown, Reason::NoServers),
        ] {
            let (links, condition) = gateway(None, servers);
            assert_eq!(
                (condition.status, condition.reason, Reason::parse(&links[0].state)),
                (status, reason, Some(reason))
            );
        }
        assert_eq!(gateway(Some(Reason::GrantMissing), &[None]).1.message, "gateway `west`: why");
    }

    #[test]
    fn remotes_of_one_account_are_told_apart_by_address() {
        let leafnode = |name: &str| Leafnode {
            spec: LeafnodeRemote { name: name.to_owned(), ..LeafnodeRemote::default() },
            hub: Ok(Hub { urls: vec![format!("tls://{name}")], ..Hub::default() }),
        };
        let remotes = Remotes { leafnodes: vec![leafnode("a"), leafnode("b")], ..Remotes::default() };
        let links =
            Connections { hubs: [("$G".to_owned(), "b:7422".to_owned())].into(), ..Connections::default() };
        let (links, condition) = assess(&remotes, &[Server { links: Some(links), ..Server::default() }]);
        assert_eq!([&links[0].state, &links[1].state], ["Disconnected", "Connected"]);
        assert!(condition.message.starts_with("leafnode remote `a`: no server is connected to tls://a;"));
    }

    #[test]
    fn events_mark_changes_but_not_starting_servers() {
        let links = |problem, servers: &[Option<bool>]| gateway(problem, servers).0;
        let (up, down) = (links(None, &[Some(true)]), links(None, &[Some(false)]));
        let (partial, denied) =
            (links(None, &[Some(true), Some(false)]), links(Some(Reason::GrantMissing), &[]));
        let reason = |old: &[Link], new: &[Link]| transitions(old, new).pop().map(|event| event.reason);
        assert_eq!(reason(&down, &up).as_deref(), Some("LinkUp"));
        assert_eq!(reason(&up, &down).as_deref(), Some("LinkDown"));
        assert_eq!(reason(&[], &denied).as_deref(), Some("LinkDown"));
        for (old, new) in [(&Vec::new(), &down), (&up, &partial), (&partial, &up), (&denied, &denied)] {
            assert_eq!(reason(old, new), None);
        }
    }
}
