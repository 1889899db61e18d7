//! Evens out the leaders of one cluster's idle streams after a server has come online, also without rebalancing.
//!
//! Clients do not notice these handovers, so many run at once, and an offline server does not delay them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use multiraft::{GroupId, NodeId};

use super::cluster::{Action, TIME_PER_STREAM};
use super::facts::Facts;
use super::survey::Survey;
use crate::peer::frame::{Body, StreamFrame, StreamSample};
use crate::planning::rebalancing::{self, Layout, Move, Stream};

/// Leaders move while the newest server has been online for this long.
const WINDOW: Range<Duration> = Duration::from_secs(10)..Duration::from_secs(300);
/// The time between surveys, on a fast network and with few streams.
const INTERVAL: Duration = Duration::from_secs(1);
const HANDOVERS_PER_SURVEY: usize = 256;

#[derive(Default)]
pub(super) struct IdleLeaders {
    survey: Option<Survey>,
    due: Duration,
    /// The handovers of this window. None is repeated, because a successor that cannot serve hands back.
    handovers: BTreeMap<GroupId, Vec<NodeId>>,
}

impl IdleLeaders {
    pub(super) fn receive(&mut self, round: u64, leader: NodeId, samples: &[StreamSample]) {
        self.survey.iter_mut().for_each(|survey| survey.receive(round, leader, samples));
    }

    pub(super) fn tick(&mut self, facts: &Facts<'_>, cluster: &str) -> Vec<Action> {
        let servers = || facts.planner.servers_in(cluster);
        let newest = servers().filter_map(|server| facts.presence.online_for(server.node)).min();
        if !newest.is_some_and(|time| WINDOW.contains(&time)) {
            *self = Self::default();
            return Vec::new();
        }
        if let Some(survey) = self.survey.take_if(|survey| survey.is_over(facts.now)) {
            let streams = u32::try_from(facts.planner.catalogue.all().len()).unwrap_or(u32::MAX);
            self.due =
                facts.now + facts.planner.shared.transport.stretch(INTERVAL) + TIME_PER_STREAM * streams;
            return self.plan(facts, cluster, &survey).into_iter().map(|next| self.start(next)).collect();
        }
        let counts = || servers().filter_map(|server| Some(facts.live(server)?.leaders));
        let is_even = counts().max() <= counts().min().map(|fewest| fewest + 1);
        if is_even || self.survey.is_some() || facts.now < self.due {
            return Vec::new();
        }
        let survey = self.survey.insert(Survey::new(facts, cluster));
        servers().map(|server| Action::Send(server.node, survey.request(facts))).collect()
    }

    fn plan(&self, facts: &Facts<'_>, cluster: &str, survey: &Survey) -> Vec<Move> {
        let streams = facts.streams_in(cluster).filter_map(|asset| {
            let (answer, tried) = (survey.answer(asset.group), self.handovers.get(&asset.group));
            let sample = answer.map(|(_, sample)| sample).unwrap_or_default();
            Some(Stream {
                group: asset.group,
                account: &asset.account,
                nodes: asset.assignment.target_nodes(),
                // No leader answers during a handover.
                leader: answer.map(|(leader, _)| leader).or_else(|| tried?.last().copied())?,
                avoided_leaders: tried.cloned().unwrap_or_default(),
                is_fixed: !sample.is_idle || sample.is_unserved || !asset.assignment.is_settled,
                is_leader_placed: sample.is_leader_placed,
                ..Stream::default()
            })
        });
        // A server whose answer is missing would seem to lead nothing.
        let answered =
            BTreeSet::from_iter(facts.streams_in(cluster).filter_map(|own| survey.leader(own.group)));
        let leads_none = |node| facts.planner.view.servers.get(node).is_some_and(|live| live.leaders == 0);
        let (servers, _) = facts.participants(cluster);
        let known =
            servers.iter().filter(|server| answered.contains(&server.node) || leads_none(&server.node));
        let layout = Layout::new(known.cloned().collect(), streams.collect(), false);
        rebalancing::plan_handovers(layout, HANDOVERS_PER_SURVEY)
    }

    fn start(&mut self, Move { group, from, to, .. }: Move) -> Action {
        self.handovers.entry(group).or_default().push(to);
        Action::Send(from, Body::Stream(group, StreamFrame::Rebalance { to, only_if_idle: true }))
    }
}
