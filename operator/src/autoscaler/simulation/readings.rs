//! What the servers and the API server say about the world.

use std::net::{IpAddr, Ipv4Addr};

use api::duration::Nanos;
use api::jetstream::consumer::{AckPolicy, ConsumerInfo};
use api::jetstream::jobs::{Jobs, Worker};
use crd::nats_autoscaler::source::Source;
use k8s_openapi::api::core::v1::{self as core, PodCondition, PodIP};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, OwnerReference, Time};
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use super::scenario::{Client, Fault};
use super::world::{Job, Pod, World};
use crate::autoscaler::idle::COST;
use crate::sources::need::{Reading, Sample};
use crate::sources::queue::Queue;

pub(super) const MESSAGE_BYTES: usize = 1000;
/// Seconds between the progress reports of a job.
const PROGRESS_INTERVAL: f64 = 10.0;

impl World<'_> {
    pub(super) fn timestamp(&self) -> Timestamp {
        Timestamp::from_millisecond((self.now * 1e3) as i64).unwrap()
    }

    /// `None` if the source cannot be read.
    pub(super) fn read(&self, source: &Source) -> Option<Reading> {
        if self.scenario.is_core() {
            let gap = self.has(Fault::ServerDown).then(|| "a server is down".to_owned());
            return Some(Reading { at: self.timestamp(), sample: self.core_sample(source), gap });
        }
        let info = self.consumer_info();
        let messages = (info.num_pending + self.broker.exhausted) as i64 + info.num_ack_pending;
        let ended = self.broker.finished;
        let sample = match source.workqueue {
            Some(_) if messages == 0 => Sample::Stream { messages, ended, queue: Queue::default() },
            Some(_) => Sample::Stream { messages, ended, queue: Queue::of(&info) },
            None => Sample::of_consumer(&info),
        };
        (!self.has(Fault::LeaderChange)).then(|| Reading::new(self.timestamp(), sample))
    }

    pub(super) fn unacknowledged(&self) -> impl Iterator<Item = &Job> {
        let held = self.pods.values().flat_map(|pod| pod.running.iter().chain(&pod.buffer));
        held.chain(self.broker.delayed.values()).chain(&self.broker.due)
    }

    fn consumer_info(&self) -> ConsumerInfo {
        let (broker, workers) = (&self.broker, &self.scenario.workers);
        let retrying = self.unacknowledged().filter(|job| job.deliveries > 1).count() as u64;
        let mut info = ConsumerInfo {
            num_pending: broker.waiting.len() as u64,
            num_ack_pending: broker.in_flight as i64,
            num_redelivered: (retrying + broker.exhausted) as i64,
            num_waiting: self.pods.values().map(|pod| self.pulls(pod) as i64).sum(),
            ..ConsumerInfo::default()
        };
        let reporting = self.pods.values().filter(|_| workers.report_progress).flat_map(|pod| &pod.running);
        let reports = reporting
            .filter_map(|job| job.started)
            .map(|at| at + ((self.now - at) / PROGRESS_INTERVAL).floor() * PROGRESS_INTERVAL);
        let active_at = reports.fold(broker.active_at, f64::max);
        info.delivered.last_active = Some(api::Time::from_unix_nanos((active_at * 1e9) as i128));
        info.delivered.consumer_seq = broker.delivered;
        info.ack_floor.consumer_seq =
            self.unacknowledged().map(|job| job.sequence - 1).min().unwrap_or(broker.delivered);
        let config = info.config.get_or_insert_default();
        config.ack_policy = AckPolicy::Explicit;
        config.ack_wait = Nanos((self.scenario.ack_wait * 1e9) as i64);
        config.max_deliver = self.scenario.max_deliver.map_or(-1, i64::from);
        config.max_ack_pending = self.scenario.max_ack_pending.map_or(-1, |limit| limit as i64);
        let health = info.health.get_or_insert_default();
        let age = broker.waiting.front().map_or(0.0, |job| self.now - job.arrived);
        health.oldest_waiting = Some(Nanos((age * 1e9) as i64));
        (health.retrying, health.finished, health.exhausted.count) =
            (retrying, broker.finished, broker.exhausted);
        health.jobs = self.jobs().map(Box::new);
        info
    }

    fn core_sample(&self, source: &Source) -> Sample {
        let published = (0..self.servers_up())
            .map(|server| (server.to_string(), self.broker.published[server]))
            .collect();
        let subscribed = self
            .pods
            .values()
            .filter(|pod| !pod.is_terminating)
            .filter_map(|pod| Some((pod.connection?.to_string(), pod)));
        if source.service.is_some() {
            let instances =
                subscribed.map(|(id, pod)| (id, (pod.handled, (pod.busy_seconds * 1e9) as i64))).collect();
            return Sample::Service { instances, published };
        }
        let members = subscribed.map(|(id, pod)| (id, (self.pending_bytes(pod), pod.received))).collect();
        let slow = self.broker.slow.iter().map(|(id, at)| (id.to_string(), (self.now - at) as u64)).collect();
        Sample::Group { members, slow, published }
    }

    fn pending_bytes(&self, pod: &Pod) -> i64 {
        match self.scenario.workers.client {
            Client::Blocking(_) => (pod.buffer.len() * MESSAGE_BYTES) as i64,
            _ => 0,
        }
    }

    fn pulls(&self, pod: &Pod) -> usize {
        let workers = &self.scenario.workers;
        self.room(pod).min(if workers.client == Client::Fetch { workers.slots } else { 1 })
    }

    /// `None` from a server that does not report them. The jobs of a crashed worker run until their ack wait ends.
    fn jobs(&self) -> Option<Jobs> {
        let mut jobs = self.scenario.reports_jobs.then(Jobs::default)?;
        let crashed = self.broker.delayed.values().filter(|job| job.is_abandoned);
        let crashed = (address(usize::MAX), 0, Vec::from_iter(crashed));
        let pods = self.pods.iter().map(|(id, pod)| {
            (address(*id), self.pulls(pod), Vec::from_iter(pod.running.iter().chain(&pod.buffer)))
        });
        for (address, pulls, held) in pods.chain([crashed]) {
            let known =
                Vec::from_iter(held.iter().filter(|job| job.sequence > self.broker.delivered_before_term));
            let longest = known.iter().map(|job| Nanos(((self.now - job.delivered_at) * 1e9) as i64));
            jobs.longest_run = longest.fold(jobs.longest_run, Nanos::max);
            jobs.unknown += (held.len() - known.len()) as u64;
            jobs.running.count += known.len() as u64;
            let worker = Worker {
                address: address.to_string(),
                running: known.len() as u64,
                pulls: pulls as u64,
                ..Worker::default()
            };
            jobs.workers.extend((worker.running + worker.pulls > 0).then_some(worker));
        }
        Some(jobs)
    }

    pub(super) fn list_jobs(&self) -> Result<Vec<Jobs>, String> {
        if self.scenario.is_core() { Ok(Vec::new()) } else { Ok(vec![self.jobs().ok_or("not reported")?]) }
    }

    pub(super) fn list_pods(&self) -> Vec<core::Pod> {
        let object = |(id, pod): (&usize, &Pod)| {
            let mut object = core::Pod::default();
            object.metadata.name = Some(format!("{id}-{}", pod.ordinal));
            object.metadata.deletion_timestamp = pod.is_terminating.then(|| Time(self.timestamp()));
            object
                .owner_references_mut()
                .push(OwnerReference { name: pod.revision.to_string(), ..Default::default() });
            object.annotations_mut().insert(COST.to_owned(), pod.cost.to_string());
            let manager = Some(crd::FIELD_MANAGER.to_owned());
            object.managed_fields_mut().push(ManagedFieldsEntry { manager, ..Default::default() });
            object.spec.get_or_insert_default().termination_grace_period_seconds =
                Some(self.scenario.workers.grace as i64);
            let status = object.status.get_or_insert_default();
            status.pod_ips = Some(vec![PodIP { ip: address(*id).to_string() }]);
            let ready =
                PodCondition { type_: "Ready".to_owned(), status: "True".to_owned(), ..Default::default() };
            status.conditions = pod.connection.map(|_| vec![ready]);
            object
        };
        self.pods.iter().map(object).collect()
    }

    pub(super) fn set_cost(&mut self, name: &str, cost: i32) {
        let id: usize = name.split_once('-').unwrap().0.parse().unwrap();
        self.pods.get_mut(&id).unwrap().cost = cost;
    }
}

fn address(pod: usize) -> IpAddr {
    Ipv4Addr::from(pod as u32).into()
}
