//! Requests that create, change, purge and delete streams, and that move leaders.

use api::jetstream::stream::{Placement, StreamConfig};
use serde_json::json;

use super::clients::{Clients, Request};
use super::configs::{self, BUCKET, COPY};
use crate::cluster::server_name;
use crate::history::{Existence, Purge, StreamHistory};
use crate::message::{ACCOUNT, SYSTEM_ACCOUNT};

impl Clients {
    fn some_replica_count(&mut self) -> i64 {
        self.replica_counts[self.random.index(self.replica_counts.len())]
    }

    /// Creates most of the streams whose names are free.
    pub(crate) fn create_streams(&mut self) {
        for name in configs::STREAMS.into_iter().filter(|name| *name != COPY) {
            if !self.streams.contains_key(name) && !self.random.one_in(3) {
                let config = configs::stream(name, self.some_replica_count(), &mut self.random);
                self.create_stream(config);
                // These requests do not wait for the answer.
                if self.random.one_in(3) {
                    self.update_stream(name);
                }
                if name != BUCKET && self.random.one_in(3) {
                    self.publish(name);
                }
            }
        }
        if self.streams.contains_key(BUCKET) && !self.streams.contains_key(COPY) && self.random.one_in(3) {
            let config = configs::copy_of_bucket(self.some_replica_count(), &mut self.random);
            self.create_stream(config);
        }
    }

    pub(crate) fn create_stream(&mut self, config: StreamConfig) {
        let name = config.name.clone();
        self.call(
            &name,
            &format!("STREAM.CREATE.{name}"),
            json!(config),
            Request::Stream(Existence::Present),
        );
        self.streams.insert(name, StreamHistory::new(config));
    }

    pub(crate) fn update_stream(&mut self, name: &str) {
        if self.stream(name).update.is_some() {
            return;
        }
        let mut config = self.stream(name).config.clone();
        configs::change_limits(&mut config, &mut self.random);
        if !self.sites.is_empty() && !self.random.one_in(3) {
            let cluster = self.sites[self.random.index(self.sites.len())].to_owned();
            config.placement = Some(Placement { cluster, ..Placement::default() });
        } else {
            config.num_replicas = self.some_replica_count();
        }
        if name != COPY && self.random.one_in(2) {
            config.first_seq = self.random.below(50);
            let stream = self.stream(name);
            stream.first_sequence_min = stream.first_sequence_min.min(config.first_seq);
        }
        self.send_update(name, config);
    }

    /// Gives the source another filter that matches every message, so the copy must stay the same.
    pub(crate) fn edit_source(&mut self, name: &str) {
        let mut config = self.stream(name).config.clone();
        let may_edit = self.stream(name).update.is_none();
        if let Some(source) = config.sources.first_mut().filter(|_| may_edit) {
            source.filter_subject = self.random.choose(["", "KV.*", "KV.>", "*.*"]).to_owned();
            self.send_update(name, config);
        }
    }

    fn send_update(&mut self, name: &str, mut config: StreamConfig) {
        config.description = format!("after operation {}", self.last_operation);
        self.call(name, &format!("STREAM.UPDATE.{name}"), json!(config), Request::UpdateStream);
        self.stream(name).recent_configs.push(config.clone());
        self.stream(name).update = Some(config);
    }

    pub(crate) fn step_down_meta_leader(&mut self, successor: usize) -> &'static str {
        let preferred = json!({"placement": {"preferred": server_name(successor)}}).to_string();
        let body = if self.sites.is_empty() { "" } else { &preferred };
        self.administer(SYSTEM_ACCOUNT, "META.LEADER.STEPDOWN", body);
        "stepdowns"
    }

    pub(crate) fn step_down(&mut self) -> &'static str {
        if let Some(stream) = self.some_stream() {
            self.administer(ACCOUNT, &format!("STREAM.LEADER.STEPDOWN.{stream}"), "");
        }
        "stepdowns"
    }

    pub(crate) fn scale(&mut self) -> &'static str {
        if let Some(stream) = self.some_stream() {
            self.update_stream(&stream);
        }
        "scale requests"
    }

    pub(crate) fn delete_stream(&mut self, name: &str) {
        self.stream(name).existence = Existence::Unknown;
        self.call(name, &format!("STREAM.DELETE.{name}"), "", Request::Stream(Existence::Absent));
    }

    fn recent_sequence(&mut self, name: &str) -> u64 {
        self.stream(name).last_sequence.saturating_sub(self.random.below(15)).max(1)
    }

    pub(crate) fn get_directly(&mut self, name: &str) {
        // As on nats-server, the request would get no answer.
        if !self.stream(name).config.allow_direct {
            return;
        }
        let (sequence, subject) = (self.recent_sequence(name), configs::subject(name, &mut self.random));
        let body = match self.random.below(3) {
            0 => json!({"seq": sequence}),
            1 => json!({"seq": sequence, "next_by_subj": subject}),
            _ => json!({"last_by_subj": subject}),
        };
        self.call(name, &format!("DIRECT.GET.{name}"), body, Request::DirectGet);
    }

    pub(crate) fn delete_message(&mut self, name: &str) {
        let sequence = self.recent_sequence(name);
        self.stream(name).deletes.insert(sequence);
        let body = json!({"seq": sequence, "no_erase": self.random.one_in(2)});
        self.call(name, &format!("STREAM.MSG.DELETE.{name}"), body, Request::Remove(vec![sequence]));
    }

    pub(crate) fn purge(&mut self, name: &str) {
        let subject = self.random.one_in(2).then(|| configs::subject(name, &mut self.random));
        let below = self.random.one_in(2).then(|| self.recent_sequence(name));
        let keep = if below.is_none() { self.random.choose([0, 0, 1, 4]) } else { 0 };
        let everything = if self.random.one_in(2) { format!("{name}.*") } else { String::new() };
        let body =
            json!({"filter": subject.clone().unwrap_or(everything), "seq": below.unwrap_or(0), "keep": keep});
        let purge = Purge { subject, below: below.unwrap_or(u64::MAX), last_operation: u64::MAX };
        let stream = &self.streams[name];
        let covered = stream.stored.iter().filter(|(sequence, operation)| {
            keep == 0 && purge.covers(**operation, **sequence, &stream.published[operation].subject)
        });
        let request = Request::Remove(covered.map(|(sequence, _)| *sequence).collect());
        let operation = self.call(name, &format!("STREAM.PURGE.{name}"), body, request);
        self.stream(name).purges.insert(operation, purge);
    }
}
