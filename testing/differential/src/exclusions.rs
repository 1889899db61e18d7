//! The steps that are left out, given the state that they would start from. Each has a reason, and runs count them.
//!
//! Times, topology, `ack_floor` and `delivered.stream_seq` are not compared, nor are delivery counts in the mode
//! `migrate`. Metadata and error texts are compared only with the last release. Ack waits and `max_age` never expire.
//!
//! A step that differs from the last release needs a reason here and, if users can see the difference, a note in
//! `CHANGELOG.md`.

use serde_json::{Value, json};

use crate::document::{count, items};
use crate::mode::Mode;
use crate::step::{Action, BRIEF, LETTERS, Origin, Step, StreamId};
use crate::view::{View, is_blocked, is_filtered, is_ordered, origins};

const MYELIN_OPTIONS: [&str; 4] =
    ["ordering_key", "max_ack_pending_per_subject", "deadline", "dead_letter_subject"];

type Reason = Option<&'static str>;

struct Situation<'a> {
    step: &'a Step,
    /// The steps that were applied before it.
    earlier: &'a [Step],
    view: &'a View,
    stream: &'a Value,
    config: &'a Value,
    consumer: &'a Value,
}

/// Removes the options whose state the mode's disturbance is allowed to change.
pub(crate) fn adapt(mode: Mode, step: &mut Step) {
    if matches!(mode, Mode::Restart | Mode::Failover | Mode::Restore) {
        step.fields.remove("storage");
        step.fields.remove("mem_storage");
    }
    if mode.uses_nats_server() {
        step.fields.retain(|name, _| !MYELIN_OPTIONS.contains(&name.as_str()));
        if sets_option_by_metadata(step) {
            step.fields.remove("metadata");
        }
    }
    if matches!(mode, Mode::Failover | Mode::Memory) && step.field("ack_policy") == "none" {
        step.fields.remove("ack_policy");
    }
    if !mode.is_undisturbed() && mode != Mode::Stepdown && step.field("priority_policy") == "pinned_client" {
        step.fields.retain(|name, _| !name.starts_with("priority_"));
    }
    // Repeating a pending message uses up one of its deliveries.
    if mode == Mode::Migrate {
        step.fields.remove("max_deliver");
    }
    // A filtered mirror that reconnects skips ahead to its origin's first sequence, as on nats-server.
    if !mode.is_undisturbed()
        && let Some(Value::Object(mirror)) = step.fields.get_mut("mirror")
    {
        mirror.remove("filter_subject");
        mirror.remove("subject_transforms");
    }
    // Only the ids of messages that still exist are copied.
    if matches!(mode, Mode::Restore | Mode::Migrate) {
        step.fields.remove("Nats-Msg-Id");
    }
}

/// Which messages of an origin must be stored after a disturbance. None may be stored twice.
#[derive(Clone, Copy)]
pub(crate) enum Promise {
    All,
    Acknowledged,
    AtMostOnce,
}

/// The promises of `docs/replication.md`, under "Leader changes".
pub(crate) fn promise(mode: Mode, origin: Origin) -> Promise {
    match (origin, mode) {
        // It has no acks, and does not wait for a leader: an importing account must not slow the exporter's publishers.
        (Origin::StreamImport, _) => Promise::AtMostOnce,
        (_, Mode::Stepdown) => Promise::All,
        // Another stream gives these acks, and a crash can come between the two writes.
        (Origin::Mqtt | Origin::Republish, Mode::Failover | Mode::Memory) => Promise::AtMostOnce,
        // A server that stops closes its connections.
        _ => Promise::Acknowledged,
    }
}

/// The fields that are not compared after these steps, besides times and topology.
pub(crate) fn dropped_fields(mode: Mode, earlier: &[Step]) -> Vec<&'static str> {
    // `_nats.ver` is the compatible version of nats-server, which each release may raise.
    let mut dropped =
        if mode.uses_last_release() { vec!["_nats.ver"] } else { vec!["metadata", "description"] };
    // A migration repeats pending messages, which changes these counts.
    if mode == Mode::Migrate {
        dropped.extend(["consumer_seq", "number", "attempt", "num_redelivered"]);
    }
    // The headers of a republished job have a time and a random number, of no fixed length.
    dropped.extend(has_republished(earlier).then_some("bytes"));
    dropped
}

/// Why a resolved step is left out.
pub(crate) fn reason(mode: Mode, step: &Step, view: &View, earlier: &[Step]) -> Reason {
    let stream = view.stream(step.stream);
    let situation = Situation {
        step,
        earlier,
        view,
        stream,
        config: &stream["config"],
        consumer: &stream["consumers"][&step.target],
    };
    situation
        .pointless()
        .or_else(|| situation.race())
        .or_else(|| situation.lost_state(mode))
        .or_else(|| situation.lost_memory(mode))
        .or_else(|| situation.dead_letters(mode))
        .or_else(|| {
            situation
                .schedules()
                .or_else(|| situation.sourced_rollup())
                .or_else(|| situation.stream_difference())
                .or_else(|| situation.consumer_difference())
                .filter(|_| mode.uses_nats_server())
        })
}

impl Situation<'_> {
    fn any_consumer(&self, holds: impl Fn(&Value) -> bool) -> bool {
        consumers(self.stream).any(holds)
    }

    /// Like `any_consumer`, with the consumers of the limited copies.
    fn any_affected(&self, holds: impl Fn(&Value) -> bool) -> bool {
        self.limited_copies().flat_map(consumers).any(&holds) || self.any_consumer(holds)
    }

    fn limited_copies(&self) -> impl Iterator<Item = &Value> {
        self.view
            .copies(self.step.stream)
            .map(|id| self.view.stream(id))
            .filter(|copy| is_limited(&copy["config"]))
    }

    /// Whether the step may remove messages that are not acknowledged.
    fn may_remove(&self) -> bool {
        use Action::*;
        match self.step.action {
            Purge | DeleteMessage | UpdateStream => true,
            Publish | AtomicBatch | FastBatch => {
                self.rolls_up() || is_limited(self.config) || self.limited_copies().next().is_some()
            }
            _ => false,
        }
    }

    fn is_copied(&self) -> bool {
        self.view.copies(self.step.stream).next().is_some()
    }

    fn is_mirrored(&self) -> bool {
        self.view.copies(self.step.stream).any(|id| self.view.stream(id)["config"]["mirror"].is_object())
    }

    /// Whether a field of the step names a sequence after the stream's next one.
    fn is_beyond_end(&self, field: &str) -> bool {
        count(self.step.field(field)) > count(&self.stream["state"]["last_seq"]) + 1
    }

    fn has_live_reader(&self) -> bool {
        self.is_copied() || self.any_consumer(is_live)
    }

    fn any_origin(&self, holds: impl Fn(&Value, &Value) -> bool) -> bool {
        origins(self.step.stream.0, &json!(self.step.fields))
            .any(|(id, link)| holds(self.view.stream(id), link))
    }

    fn disturbances(&self) -> usize {
        self.earlier.iter().filter(|step| step.action == Action::Disturb).count()
    }

    fn rolls_up(&self) -> bool {
        ["Nats-Rollup", "Nats-Schedule", "Nats-Scheduler"].iter().any(|name| self.step.has(name))
    }

    fn pointless(&self) -> Reason {
        use Action::*;
        let step = self.step;
        Some(match step.action {
            CreateStream | UpdateStream if self.any_origin(|origin, _| origin.is_null()) => "no such stream",
            // The limit becomes the default of a copy's consumer, which may have no acks, as on nats-server.
            CreateStream | UpdateStream
                if self.any_origin(|origin, _| {
                    count(&origin["config"]["consumer_limits"]["max_ack_pending"]) > 0
                }) || step.has("consumer_limits") && self.is_copied() =>
            {
                "a stream that limits max_ack_pending refuses its copies"
            }
            CreateStream => return None,
            _ if self.stream.is_null() => "no such stream",
            UpdateConsumer | Reset | Pull | Ack | Nak if self.consumer.is_null() => "no such consumer",
            Ack | Nak if self.consumer["config"]["ack_policy"] == "none" => "the consumer takes no acks",
            Publish
                if step.target.ends_with(BRIEF) && !step.has("Nats-TTL") && !step.has("Nats-Schedule") =>
            {
                "no timer"
            }
            Publish
                if step.target.ends_with(BRIEF) && count(&self.config["subject_delete_marker_ttl"]) > 0 =>
            {
                "the marker of a brief message would look overdue"
            }
            _ => return None,
        })
    }

    /// Steps with more than one right result.
    fn race(&self) -> Reason {
        use Action::*;
        Some(match self.step.action {
            AtomicBatch | FastBatch
                if is_limited(self.config) && self.has_live_reader()
                    || self.limited_copies().flat_map(consumers).any(is_live) =>
            {
                "race: a burst into a limited stream with a live reader"
            }
            // `min_pending` is compared with the part of the burst that has arrived so far.
            AtomicBatch | FastBatch
                if self.step.action == FastBatch && self.any_consumer(awaits_overflow)
                    || self
                        .view
                        .copies(self.step.stream)
                        .flat_map(|id| consumers(self.view.stream(id)))
                        .any(awaits_overflow) =>
            {
                "race: a burst reaches a waiting pull of an overflow consumer"
            }
            FastBatch
                if self.config["allow_msg_counter"] == true
                    && count(&self.config["max_msgs"]) + count(&self.config["max_bytes"]) > 0 =>
            {
                "race: a limit removes a counter's last message during a burst"
            }
            Publish if self.step.target.ends_with(BRIEF) && self.has_live_reader() => {
                "race: a brief message with a live reader"
            }
            DirectGet if self.is_copied() => "race: a mirror may answer a direct get",
            DeleteStream if self.is_copied() => "race: a copy notices late that its origin is gone",
            CreateStream | UpdateStream
                if self.step.field("sources")[1].is_object()
                    && !self.any_origin(|origin, _| origin["state"]["messages"] == 0) =>
            {
                "race: two sources catch up"
            }
            _ => return None,
        })
    }

    fn lost_state(&self, mode: Mode) -> Reason {
        let is_source_edit =
            !items(self.step.field("sources")).is_empty() && self.stream["state"]["last_seq"] != 0;
        let may_wait =
            self.consumer["paused"] == true || self.consumer["config"]["priority_groups"].is_array();
        Some(match self.step.action {
            Action::UpdateStream if is_source_edit && mode.uses_nats_server() => {
                "differs: nats-server copies an edited source's messages again"
            }
            Action::UpdateStream
                if is_source_edit
                    && matches!(mode, Mode::Restore | Mode::Migrate)
                    && self.disturbances() > 0
                    && self.stream["state"]["messages"] != self.stream["state"]["last_seq"] =>
            {
                "an edit repeats the messages of a restored source whose last copy is gone"
            }
            Action::Pause | Action::UpdateConsumer
                if mode == Mode::Migrate && count(&self.consumer["num_ack_pending"]) > 0 =>
            {
                "a migrated consumer has to repeat its pending messages"
            }
            Action::UpdateStream
                if self.step.field("retention") == "limits"
                    && self.config["retention"] != "limits"
                    && self.is_copied() =>
            {
                "a copy that reconnects leaves its durable consumer on a limits stream"
            }
            Action::CreateStream
                if !mode.is_undisturbed()
                    && self.step.has("mirror")
                    && self.any_origin(|origin, _| ends_in_gap(&origin["state"])) =>
            {
                "a mirror that reconnects skips the gap at its origin's end"
            }
            // nats-server's mirror also takes the origin's new last sequence only when it reconnects.
            Action::Purge if !mode.is_undisturbed() && self.is_beyond_end("seq") && self.is_mirrored() => {
                "a mirror that reconnects skips the gap at its origin's end"
            }
            Action::Reset if self.is_copied() && self.is_beyond_end("seq") => {
                "a copy that reconnects removes the messages that a reset has skipped"
            }
            Action::Reset
                if !mode.uses_nats_server() && !self.step.has("seq") && may_raise_floor(self.consumer) =>
            {
                "a restart may raise the ack floor, at which a reset begins"
            }
            _ if !mode.is_undisturbed()
                && self.may_remove()
                && self.any_affected(|info| is_ordered(&info["config"]) && info["num_ack_pending"] != 0) =>
            {
                "a restart may free the ordering key of a message that was removed in flight"
            }
            Action::Reset if mode == Mode::Restore && self.is_beyond_end("seq") => {
                "a restore lowers a position beyond the stream's end"
            }
            Action::Nak if may_wait => "only the leader knows of a queued redelivery",
            Action::CreateStream | Action::UpdateStream
                if mode == Mode::Migrate && self.any_origin(|_, link| link["external"].is_object()) =>
            {
                "a migration covers one account"
            }
            _ => return None,
        })
    }

    fn lost_memory(&self, mode: Mode) -> Reason {
        let is_in_memory = self.step.field("storage") == "memory" || self.config["storage"] == "memory";
        Some(match self.step.action {
            _ if !mode.loses_memory() => return None,
            Action::CreateStream | Action::UpdateStream
                if self.any_origin(|origin, _| origin["config"]["storage"] == "memory") =>
            {
                "race: a copy notices late that its origin has restarted empty"
            }
            Action::CreateStream | Action::UpdateStream
                if is_in_memory && self.step.field("sources")[1].is_object() =>
            {
                "race: two sources catch up"
            }
            _ => return None,
        })
    }

    fn schedules(&self) -> Reason {
        let step = self.step;
        let has_scheduled = |own: &Step| own.stream == step.stream && own.has("Nats-Schedule");
        let is_affected = match step.action {
            Action::Publish => has_scheduled(step) && self.config["retention"] == "interest",
            Action::UpdateStream => {
                step.field("retention") == "interest" && self.earlier.iter().any(has_scheduled)
            }
            _ => false,
        };
        is_affected.then_some("differs: nats-server drops the schedules of an interest stream")
    }

    fn sourced_rollup(&self) -> Reason {
        let rolls_up_all = |step: &Step| step.field("Nats-Rollup") == "all";
        let is_affected = match self.step.action {
            Action::CreateStream | Action::UpdateStream => {
                let part =
                    |name| if self.step.has(name) { self.step.field(name) } else { &self.config[name] };
                is_shared(part("sources"), part("subjects")) && self.earlier.iter().any(rolls_up_all)
            }
            _ => rolls_up_all(self.step) && self.has_shared_copy(self.step.stream),
        };
        is_affected.then_some("differs: a sourced rollup of all subjects leaves the messages from elsewhere")
    }

    /// Whether the stream's messages reach one that also gets others.
    fn has_shared_copy(&self, origin: StreamId) -> bool {
        self.view.copies(origin).any(|copy| {
            let config = &self.view.stream(copy)["config"];
            is_shared(&config["sources"], &config["subjects"]) || self.has_shared_copy(copy)
        })
    }

    fn dead_letters(&self, mode: Mode) -> Reason {
        use Action::*;
        let step = self.step;
        let is_replay = step.action == DeadLetters && step.target == "replay" && !step.has("republish");
        Some(match step.action {
            CreateStream if step.stream == LETTERS && mode.uses_nats_server() => {
                "nats-server has no dead letters"
            }
            DeadLetters
                if step.has("republish")
                    && self.view.0.values().any(|stream| count(&stream["config"]["max_bytes"]) > 0) =>
            {
                "the size of a republished job varies"
            }
            CreateStream | UpdateStream
                if count(step.field("max_bytes")) > 0 && has_republished(self.earlier) =>
            {
                "the size of a republished job varies"
            }
            _ if is_replay && mode == Mode::Restore && self.disturbances() < 2 => {
                "a restore delivers replayed jobs again"
            }
            _ => return None,
        })
    }

    /// Differences from nats-server that `docs/differences.md` lists.
    fn stream_difference(&self) -> Reason {
        use Action::*;
        let (step, config) = (self.step, self.config);
        Some(match step.action {
            Publish | AtomicBatch | FastBatch
                if config["allow_msg_counter"] == true && count(&config["max_msg_size"]) > 0 =>
            {
                "differs: the size of a counter's message"
            }
            UpdateStream
                if step.has("sources")
                    && self.any_origin(|origin, _| origin["config"]["retention"] != "limits") =>
            {
                "differs: an edited source of an interest stream or work queue"
            }
            Publish if self.rolls_up() && is_limited(config) => "differs: a rollup in a limited stream",
            AtomicBatch | FastBatch
                if config["discard"] == "new" && count(&config["max_msgs_per_subject"]) > 0 =>
            {
                "differs: a batch replaces messages of a full stream"
            }
            Purge
                if step.has("seq")
                    && config["retention"] == "interest"
                    && ends_in_gap(&self.stream["state"]) =>
            {
                "differs: a purge up to a message that nobody wanted"
            }
            UpdateStream
                if step.field("retention") == "interest" && self.stream["state"]["messages"] != 0 =>
            {
                "differs: a change to interest retention"
            }
            Publish | Purge
                if (self.rolls_up() || step.has("filter"))
                    && self.any_consumer(|info| {
                        info["num_ack_pending"] != 0 || count(&info["num_redelivered"]) > 0
                    }) =>
            {
                "differs: a rollup or filtered purge with pending acks"
            }
            Purge
                if step.has("keep")
                    && count(&self.stream["state"]["messages"]) == count(step.field("keep")) + 1
                    && self.any_consumer(is_filtered) =>
            {
                "differs: a purge of one message with a filtered consumer"
            }
            Publish
                if step.field("Nats-Rollup") == "all"
                    && self.stream["state"]["messages"] == 1
                    && self.any_consumer(is_filtered) =>
            {
                "differs: a purge of one message with a filtered consumer"
            }
            _ => return None,
        })
    }

    /// The same for consumers.
    fn consumer_difference(&self) -> Reason {
        use Action::*;
        let (step, config, state) = (self.step, &self.consumer["config"], &self.stream["state"]);
        Some(match step.action {
            UpdateConsumer if step.has("filter_subject") || step.has("filter_subjects") => {
                "differs: a changed filter"
            }
            Ack if step.field("body") == "+TERM" && config["ack_policy"] == "all" => {
                "differs: TERM under ack policy all"
            }
            Pause if self.consumer["paused"] == true && is_live(self.consumer) => {
                "differs: a pause ends while a client waits"
            }
            _ if self.may_remove() && self.any_affected(|info| is_live(info) && is_blocked(info)) => {
                "differs: a removal unblocks a consumer"
            }
            _ if self.may_remove()
                && self.any_affected(|info| {
                    info["config"]["ack_policy"] == "all" && info["num_ack_pending"] != 0
                }) =>
            {
                "differs: a removal under ack policy all"
            }
            _ if self.may_remove()
                && self.any_affected(|info| {
                    info["config"]["deliver_policy"] == "last_per_subject" && info["num_pending"] != 0
                }) =>
            {
                "differs: a removal under last_per_subject"
            }
            CreateConsumer | Reset if self.is_beyond_end("opt_start_seq") || self.is_beyond_end("seq") => {
                "differs: a start beyond the stream's end"
            }
            CreateConsumer if step.field("deliver_policy") == "last" && ends_in_gap(state) => {
                "differs: deliver policy last after its message was deleted"
            }
            Pause if count(&self.consumer["num_waiting"]) > 0 && is_blocked(self.consumer) => {
                "differs: a pause at max_ack_pending"
            }
            UpdateConsumer if step.has("max_deliver") && self.consumer["num_ack_pending"] != 0 => {
                "differs: max_deliver changes with acks pending"
            }
            Nak if config["ack_policy"] == "all" => "differs: a redelivery under ack policy all",
            Reset if !step.has("seq") && count(&config["max_deliver"]) > 0 => {
                "differs: the ack floor at max_deliver"
            }
            Pull if config["deliver_policy"] == "last_per_subject"
                && config["priority_policy"] == "overflow" =>
            {
                "differs: an overflow pull under last_per_subject"
            }
            Reset if config["deliver_policy"] == "last_per_subject" => "differs: a reset of last_per_subject",
            _ => return None,
        })
    }
}

fn sets_option_by_metadata(step: &Step) -> bool {
    step.field("metadata").as_object().is_some_and(|all| all.keys().any(|key| key.starts_with("myelin.dev/")))
}

fn has_republished(steps: &[Step]) -> bool {
    steps.iter().any(|step| step.action == Action::DeadLetters && step.has("republish"))
}

fn ends_in_gap(state: &Value) -> bool {
    items(&state["deleted"]).contains(&state["last_seq"])
}

/// Whether a stream has a source, and another source or subjects.
fn is_shared(sources: &Value, subjects: &Value) -> bool {
    !items(sources).is_empty() && items(sources).len() + items(subjects).len() > 1
}

fn is_limited(config: &Value) -> bool {
    ["max_msgs", "max_bytes", "max_msgs_per_subject"].iter().any(|limit| count(&config[limit]) > 0)
}

fn is_live(consumer: &Value) -> bool {
    consumer["num_waiting"] != 0 || consumer["config"]["deliver_subject"].is_string()
}

/// Whether messages that were skipped or given up may lie between the ack floor and the first pending message.
fn may_raise_floor(consumer: &Value) -> bool {
    is_filtered(consumer) && consumer["num_ack_pending"] != 0 || count(&consumer["config"]["max_deliver"]) > 0
}

fn awaits_overflow(consumer: &Value) -> bool {
    consumer["num_waiting"] != 0 && consumer["config"]["priority_policy"] == "overflow"
}

fn consumers(stream: &Value) -> impl Iterator<Item = &Value> {
    stream["consumers"].as_object().into_iter().flat_map(|consumers| consumers.values())
}
