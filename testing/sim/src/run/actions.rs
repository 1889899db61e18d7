//! Everything that a step can do.

use super::injector::Injector;
use super::setting::Setting;
use super::state::Run;
use super::tenants;
use crate::rule::Checked;
use crate::workload::Scope::{Any, Only, Plain};
use crate::workload::{BUCKET, COPY, Clients, Scope};
use Needs::{Cluster, Nothing, OneCluster, SingleServer, Sites, Volumes, With};
use Play::{Change, Control, Episode, Loss, Machine, Request};

#[derive(Debug)]
pub(super) struct Action {
    pub(super) name: &'static str,
    /// How often the generator chooses it among the actions of its kind. Those with 0 have fixed places.
    pub(super) weight: u64,
    pub(super) needs: Needs,
    pub(super) play: Play,
}

/// The kind of an action, and its code.
#[derive(Debug, Clone, Copy)]
pub(super) enum Play {
    /// Clients use a stream.
    Request(Scope, fn(&mut Clients, &str)),
    /// A fault of a machine or link. It destroys no synced data, so there may be any number of them. Returns the name to count it under.
    Machine(fn(&mut Injector<'_>, usize) -> &'static str),
    /// The same for an administrator's change.
    Change(fn(&mut Run, usize) -> &'static str),
    /// It destroys synced data, which happens only once between two audits.
    Loss(fn(&mut Run, usize) -> Checked),
    /// It needs a healthy cluster, so an audit comes first.
    Episode(fn(&mut Run, usize) -> Checked),
    /// Any other step.
    Control(fn(&mut Run, usize) -> Checked),
}

/// The clusters in which an action has an effect.
#[derive(Debug, Clone, Copy)]
pub(super) enum Needs {
    Nothing,
    SingleServer,
    /// Several servers.
    Cluster,
    /// Several servers that are not a super-cluster.
    OneCluster,
    /// The same, and whether their stores are persistent.
    Volumes(bool),
    /// A super-cluster.
    Sites,
    With(Setting),
}

impl Needs {
    pub(super) fn is_met(self, servers: usize, has: impl Fn(Setting) -> bool) -> bool {
        let has_sites = crate::cluster::is_super_cluster(servers);
        match self {
            Nothing => true,
            SingleServer => servers == 1,
            Cluster => servers > 1,
            OneCluster => servers > 1 && !has_sites,
            Volumes(are_persistent) => servers > 1 && !has_sites && are_persistent != has(Setting::Ephemeral),
            Sites => has_sites,
            With(setting) => has(setting),
        }
    }
}

const fn action(name: &'static str, weight: u64, needs: Needs, play: Play) -> Action {
    Action { name, weight, needs, play }
}

pub(super) static ACTIONS: &[Action] = &[
    action("update-stream", 5, Nothing, Request(Any, Clients::update_stream)),
    action("delete-stream", 1, Nothing, Request(Any, Clients::delete_stream)),
    action("edit-source", 4, Nothing, Request(Only(COPY), Clients::edit_source)),
    action("use-bucket", 36, Nothing, Request(Only(BUCKET), |clients, _| clients.use_bucket())),
    action("publish", 46, Nothing, Request(Plain, Clients::publish_some)),
    action("publish-blocks", 1, Nothing, Request(Plain, Clients::publish_blocks)),
    action("publish-batch", 8, Nothing, Request(Plain, Clients::publish_batch)),
    action("publish-schedule", 6, Nothing, Request(Plain, Clients::publish_schedule)),
    action("get-directly", 8, Nothing, Request(Plain, Clients::get_directly)),
    action("delete-message", 4, Nothing, Request(Plain, Clients::delete_message)),
    action("purge", 3, Nothing, Request(Plain, Clients::purge)),
    action("change-consumer", 10, Nothing, Request(Plain, Clients::change_consumer)),
    action("unattended-consumer", 3, Nothing, Request(Plain, Clients::create_unattended_consumer)),
    action("pause-consumer", 1, Nothing, Request(Plain, Clients::pause_consumer)),
    action("pull", 24, Nothing, Request(Plain, Clients::pull)),
    action("answer", 29, Nothing, Request(Plain, Clients::answer_some)),
    action("run-jobs", 60, With(Setting::Neighbour), Request(Any, |clients, _| clients.run_jobs())),
    action("replay", 15, With(Setting::Neighbour), Request(Any, |clients, _| clients.replay())),
    action("serve-tenants", 200, With(Setting::Tenants), Request(Any, |clients, _| clients.serve_tenants())),
    action("change-rules", 20, With(Setting::Tenants), Request(Any, |clients, _| clients.change_rules())),
    action("read-jobs", 20, With(Setting::Tenants), Request(Any, |clients, _| clients.read_jobs())),
    action("cancel-jobs", 20, With(Setting::Tenants), Request(Any, |clients, _| clients.cancel_jobs())),
    action("kill", 3, Nothing, Machine(|faults, n| faults.kill(n))),
    action("shut-down", 7, Nothing, Machine(|faults, n| faults.shut_down(n))),
    action("cut-power", 7, Nothing, Machine(|faults, n| faults.cut_power(n))),
    action("cut-power-in-write", 10, Nothing, Machine(|faults, n| faults.cut_power_in_write(n))),
    action("cut-power-at-mark", 5, Nothing, Machine(|faults, n| faults.cut_power_at_mark(n))),
    action("cut-all-power", 3, Nothing, Machine(|faults, n| faults.cut_all_power(n))),
    action("pause", 7, Nothing, Machine(|faults, n| faults.pause(n))),
    action("block-shards", 3, Cluster, Machine(|faults, n| faults.block_shards(n))),
    action("break-disk", 10, Nothing, Machine(|faults, n| faults.break_disk(n))),
    action("slow-disk", 7, Nothing, Machine(|faults, n| faults.slow_disk(n))),
    action("slow-processor", 4, Nothing, Machine(|faults, n| faults.slow_processor(n))),
    action("limit-account", 4, Nothing, Change(Run::limit_account)),
    action("step-clock", 5, Nothing, Machine(|faults, n| faults.step_clock(n))),
    action("change-delays", 10, Nothing, Machine(|faults, n| faults.change_conditions(n))),
    action("slow-links", 10, Cluster, Machine(|faults, n| faults.slow_links(n))),
    action("partition", 20, Cluster, Machine(|faults, n| faults.partition(n))),
    action("cut-site", 15, Sites, Machine(|faults, n| faults.cut_some_site(n))),
    action("repair-links", 15, Cluster, Machine(|faults, n| faults.repair_links(n))),
    action("step-down-meta", 3, Cluster, Change(|run, n| run.clients.step_down_meta_leader(n))),
    action("step-down", 4, Cluster, Change(|run, _| run.clients.step_down())),
    action("step-down-queue", 15, With(Setting::Tenants), Change(|run, _| run.clients.step_down_queue())),
    action("move", 4, Cluster, Change(Run::move_replica)),
    action("evacuate", 2, Cluster, Change(Run::evacuate)),
    action("scale", 6, Cluster, Change(|run, _| run.clients.scale())),
    action(
        "change-bucket",
        40,
        With(Setting::Backups),
        Machine(|faults, n| faults.change_bucket_conditions(n)),
    ),
    action("upgrade", 25, With(Setting::OldVersion), Change(Run::upgrade)),
    action("downgrade", 8, With(Setting::OldVersion), Change(Run::downgrade)),
    action("finalize", 10, With(Setting::OldVersion), Change(Run::finalize)),
    action("corrupt-single", 3, SingleServer, Loss(Run::corrupt_single_server)),
    action("corrupt", 3, Cluster, Loss(Run::corrupt_files)),
    action("corrupt-wal-end", 1, Cluster, Loss(Run::corrupt_wal_end)),
    action("wipe", 1, Cluster, Loss(Run::wipe)),
    action("roll-back-disk", 1, Cluster, Loss(Run::roll_back_disk)),
    action("roll-back-catalogue", 1, Cluster, Loss(Run::roll_back_catalogue)),
    action("remove-server", 1, Cluster, Loss(Run::remove_server)),
    action("wrong-clock", 1, Cluster, Loss(Run::work_with_a_wrong_clock)),
    action("detach-volume", 1, Volumes(true), Loss(Run::detach_volume)),
    action("detach-most-volumes", 2, Volumes(true), Loss(Run::detach_most_volumes)),
    action("replace-most-servers", 4, Volumes(false), Loss(Run::replace_most_servers)),
    action("restore", 2, Nothing, Episode(|run, _| run.restore_a_stream())),
    action("rescue", 1, OneCluster, Episode(Run::rescue_from_a_minority)),
    action("keep-leaders", 1, Cluster, Episode(|run, _| run.keep_leaders_on_slow_links())),
    action("serve-without", 1, Cluster, Episode(Run::serve_without)),
    action("use-backups", 0, With(Setting::Backups), Episode(|run, _| run.use_backups())),
    action("rebalance", 0, With(Setting::Rebalancing), Episode(Run::begin_rebalancing)),
    action("open-neighbour", 0, With(Setting::Neighbour), Episode(|run, _| run.open_neighbour())),
    action("open-tenants", 0, With(Setting::Tenants), Episode(|run, _| tenants::open(run))),
    action("grow", 0, With(Setting::Growth), Episode(|run, _| run.grow())),
    action("create-streams", 0, Nothing, Control(Run::create_streams)),
    action("start", 0, Nothing, Control(|run, _| run.start_all())),
    action("copy-disk", 0, Cluster, Control(Run::copy_disk)),
    action("attach-volumes", 0, Volumes(true), Control(|run, _| run.attach_volumes())),
    action("audit", 0, Nothing, Control(|run, _| run.recover_and_audit())),
];
