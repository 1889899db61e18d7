//! The meta group, membership and clocks.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use serde_json::{Value, json};

use super::testbed::{MIB, Testbed};
use crate::cluster::{LinkSpeed, Outage, server_name};
use crate::message::{ACCOUNT, Message, SYSTEM_ACCOUNT};
use crate::time::{EPOCH, MILLISECOND, SECOND};

const DAY: i64 = 86_400 * SECOND.cast_signed();

fn placed_on(server: usize) -> Value {
    json!({"tags": [server_name(server)]})
}

/// Waits until the stream takes messages, and stores `count` with this body. Returns the last sequence.
fn store(bed: &mut Testbed, via: usize, stream: &str, body: &str, count: usize) -> u64 {
    let serves = |bed: &mut Testbed| info(bed, via, stream)["cluster"]["leader"].is_string();
    assert!(bed.run_until(45 * SECOND, serves), "{stream} does not serve: {}", info(bed, via, stream));
    let mut publish = |_| {
        let ticket = bed.send(via, ACCOUNT, Message::new(format!("{stream}.data"), body));
        bed.wait(ticket)["seq"].as_u64().expect("an acknowledgement")
    };
    (0..count).map(&mut publish).max().unwrap_or(0)
}

fn info(bed: &mut Testbed, via: usize, stream: &str) -> Value {
    bed.api(via, ACCOUNT, &format!("STREAM.INFO.{stream}"), "")
}

fn update(bed: &mut Testbed, via: usize, config: &Value) -> Value {
    let answer =
        bed.api(via, ACCOUNT, &format!("STREAM.UPDATE.{}", config["name"].as_str().unwrap()), config);
    assert!(answer["config"].is_object(), "{answer}");
    answer
}

fn restart(bed: &mut Testbed, server: usize) {
    bed.kill(server);
    bed.start(server);
}

fn remove(bed: &mut Testbed, via: usize, server: usize) {
    assert!(bed.run_until(5 * SECOND, |bed| bed.meta_leader(via).is_some_and(|leader| leader != server)));
    let answer = bed.api(via, SYSTEM_ACCOUNT, "SERVER.REMOVE", json!({"peer": server_name(server)}));
    assert_eq!(answer["success"], true, "{answer}");
}

fn running(bed: &Testbed) -> Vec<usize> {
    bed.cluster.servers.iter().filter(|server| server.engine().is_some()).map(|server| server.index).collect()
}

fn await_health(bed: &mut Testbed) {
    let problems = |bed: &mut Testbed| {
        let of_streams = bed.images(false).into_iter().filter(|image| image.status.problem.is_some());
        let mut problems: Vec<_> = of_streams.map(|image| image.to_string()).collect();
        for view in running(bed).into_iter().map(|server| bed.engine(server).cluster()) {
            problems.extend(view.problems.iter().cloned().chain(view.meta.problem.map(str::to_owned)));
        }
        problems
    };
    bed.run_for(SECOND);
    assert!(bed.run_until(30 * SECOND, |bed| problems(bed).is_empty()), "{:?}", problems(bed));
    bed.run_for(SECOND);
}

/// Requires that exactly these servers hold the stream, each with these runs of equal bodies.
#[track_caller]
fn assert_holds(bed: &mut Testbed, stream: &str, servers: &[usize], runs: &[(&str, usize)]) {
    bed.run_for(SECOND);
    let expected: Vec<_> = runs.iter().flat_map(|(body, count)| vec![*body; *count]).collect();
    let replicas = bed.replicas(stream);
    assert_eq!(Vec::from_iter(replicas.keys().copied()), servers);
    for (server, image) in replicas {
        let messages = image.contents.unwrap().messages;
        let bodies = Vec::from_iter(messages.values().map(|own| String::from_utf8_lossy(&own.payload)));
        assert_eq!(bodies, expected, "{stream} on n{server}");
    }
}

fn cut_off(bed: &mut Testbed, server: usize) {
    for other in (0..bed.cluster.servers.len()).filter(|other| *other != server) {
        bed.world().break_link(server, other, Outage::Closed);
    }
}

mod unchanged_updates {

    use super::*;

    fn logged_bytes(bed: &Testbed, servers: usize) -> u64 {
        (0..servers).map(|server| bed.engine(server).wal_stats().bytes.load(Relaxed)).sum()
    }

    #[test]
    fn only_an_update_that_changes_the_stream_is_logged() {
        for servers in [1, 3] {
            let mut bed = Testbed::new(servers);
            let mut config = json!({"name": "S", "subjects": ["S.>"], "num_replicas": servers});
            bed.api(0, ACCOUNT, "STREAM.CREATE.S", &config);
            store(&mut bed, 0, "S", "x", 3);
            // The first round repeats the configuration of the creation, and the second that of an update.
            for messages in [3, 2] {
                bed.run_for(5 * SECOND);
                let before = logged_bytes(&bed, servers);
                for via in 0..servers {
                    assert_eq!(update(&mut bed, via, &config)["state"]["messages"], messages);
                }
                assert_eq!(logged_bytes(&bed, servers), before);

                config["max_msgs"] = json!(messages - 1);
                assert_eq!(update(&mut bed, 0, &config)["state"]["messages"], messages - 1);
                assert!(logged_bytes(&bed, servers) > before);
            }
        }
    }

    #[test]
    fn a_deposed_leader_does_not_confirm_an_update_that_is_unchanged_only_for_it() {
        let mut bed = Testbed::new(3);
        let config = json!({"name": "S", "subjects": ["S.>"], "num_replicas": 3});
        bed.api(0, ACCOUNT, "STREAM.CREATE.S", &config);
        store(&mut bed, 0, "S", "x", 1);
        let deposed = bed.meta_leader(0).unwrap();
        bed.move_leader("S", deposed);
        let other = (deposed + 1) % 3;
        for other in [other, (deposed + 2) % 3] {
            bed.world().break_link(deposed, other, Outage::Silent);
            bed.world().break_link(other, deposed, Outage::Silent);
        }
        let ticket = bed.send_api(deposed, ACCOUNT, "STREAM.UPDATE.S", &config);
        assert!(
            bed.run_until(10 * SECOND, |bed| bed.meta_leader(other).is_some_and(|leader| leader != deposed))
        );
        bed.run_for(15 * SECOND);
        assert!(bed.answers(ticket).iter().all(|answer| answer.json()["error"].is_object()));
    }
}

mod clocks {
    use super::*;

    /// Three servers and a stream that keeps its one message for a day. Server 0 leads it.
    fn with_message() -> Testbed {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({"max_age": DAY}));
        bed.move_leader("S", 0);
        store(&mut bed, 0, "S", "old", 1);
        bed
    }

    /// Stores a second message through server 0. Both must remain, and the new one must have the true time.
    fn assert_true_time(bed: &mut Testbed) {
        bed.move_leader("S", 0);
        let before = bed.now();
        store(bed, 0, "S", "new", 1);
        bed.run_for(3 * SECOND);
        for image in bed.replicas("S").into_values() {
            let messages = image.contents.unwrap().messages;
            assert_eq!(Vec::from_iter(messages.keys().copied()), [1, 2]);
            let error = messages[&2].timestamp.0.abs_diff((EPOCH + before).cast_signed());
            assert!(error < SECOND, "the timestamp is wrong by {error} ns");
        }
    }

    #[test]
    fn a_step_of_the_leaders_clock_has_no_effect_even_before_the_next_heartbeat() {
        for (step, is_peer_down) in [(2 * DAY, false), (2 * DAY, true), (-2 * DAY, false), (-2 * DAY, true)] {
            let mut bed = with_message();
            if is_peer_down {
                bed.kill(2);
                bed.run_for(3 * SECOND);
            }
            bed.world().step_clock(0, step);
            assert_true_time(&mut bed);
            let (wrong, right) = (bed.engine(0).cluster(), bed.engine(1).cluster());
            assert_eq!(wrong.clock_skew_seconds.round() as i64, step / SECOND.cast_signed());
            assert!(wrong.warnings[0].contains("the system clock is 172800.0s"), "{:?}", wrong.warnings);
            assert!(right.warnings.is_empty());
            bed.world().step_clock(0, -step);
            bed.run_for(SECOND);
            assert!(bed.engine(0).cluster().warnings.is_empty());
        }
    }

    #[test]
    fn a_clock_that_is_wrong_from_the_start_has_no_effect() {
        for step in [2 * DAY, -2 * DAY] {
            // With a peer that knows the agreed time, and with one that has just started too.
            for restarted in [0..1, 0..2] {
                let mut bed = with_message();
                restarted.clone().chain([2]).for_each(|server| bed.kill(server));
                bed.run_for(10 * SECOND);
                bed.world().step_clock(0, step);
                restarted.for_each(|server| bed.start(server));
                await_health(&mut bed);
                assert_true_time(&mut bed);
            }
        }
    }

    #[test]
    fn an_unreplicated_stream_is_protected_even_if_its_server_starts_first() {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 1, json!({"max_age": DAY, "placement": placed_on(0)}));
        store(&mut bed, 0, "S", "old", 1);
        (0..3).for_each(|server| bed.kill(server));
        bed.world().step_clock(0, 2 * DAY);
        bed.start(0);
        bed.run_for(20 * SECOND);
        (1..3).for_each(|server| bed.start(server));
        await_health(&mut bed);
        assert_true_time(&mut bed);
    }

    #[test]
    fn all_servers_have_the_same_time_after_a_correction_and_a_restart() {
        let mut bed = Testbed::new(3);
        let step_all = |bed: &mut Testbed, step| {
            (0..3).for_each(|server| bed.world().step_clock(server, step));
            bed.run_for(3 * SECOND);
        };
        step_all(&mut bed, 2 * DAY);
        bed.create_stream("RUNNING", 3, json!({"max_age": 10 * SECOND}));
        store(&mut bed, 0, "RUNNING", "old", 1);
        step_all(&mut bed, -2 * DAY);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.RUNNING", "")["state"]["messages"], 1);
        bed.run_for(9 * SECOND);
        assert_eq!(bed.api(0, ACCOUNT, "STREAM.INFO.RUNNING", "")["state"]["messages"], 0);

        bed.stop(1);
        bed.start(1);
        await_health(&mut bed);
        bed.create_stream("S", 3, json!({"max_age": DAY}));
        bed.move_leader("S", 1);
        store(&mut bed, 1, "S", "old", 1);
        assert_true_time(&mut bed);
    }

    #[test]
    fn the_correction_of_a_step_back_does_not_move_a_stream_into_the_future() {
        let mut bed = with_message();
        for step in [-2 * DAY, 2 * DAY] {
            (0..3).for_each(|server| bed.world().step_clock(server, step));
            bed.run_for(3 * SECOND);
        }
        assert_true_time(&mut bed);
    }

    #[test]
    fn two_wrong_clocks_of_five_delete_nothing_if_their_servers_start_first() {
        // Two servers are a majority of the stream, and three are one of the meta group too.
        for early in [2, 3] {
            let mut bed = Testbed::new(5);
            bed.create_stream("S", 3, json!({"max_age": DAY}));
            store(&mut bed, 0, "S", "old", 1);
            let holders = Vec::from_iter(bed.replicas("S").into_keys());
            let order =
                Vec::from_iter(holders.iter().copied().chain((0..5).filter(|own| !holders.contains(own))));
            (0..5).for_each(|server| bed.kill(server));
            order[..2].iter().for_each(|server| bed.world().step_clock(*server, 2 * DAY));
            order[..early].iter().for_each(|server| bed.start(*server));
            bed.run_for(20 * SECOND);
            order[early..].iter().for_each(|server| bed.start(*server));
            await_health(&mut bed);
            assert_holds(&mut bed, "S", &holders, &[("old", 1)]);
        }
    }

    #[test]
    fn a_step_of_all_clocks_is_followed() {
        for servers in [1, 3] {
            let mut bed = Testbed::new(servers);
            bed.create_stream("S", servers, json!({"max_age": DAY}));
            store(&mut bed, 0, "S", "old", 1);
            (0..servers).for_each(|server| bed.world().step_clock(server, 2 * DAY));
            bed.run_for(2 * SECOND);
            store(&mut bed, 0, "S", "new", 1);
            assert_holds(&mut bed, "S", &Vec::from_iter(0..servers), &[("new", 1)]);
            assert!(bed.engine(0).cluster().warnings.is_empty());
        }
    }
}

mod voters {
    use super::*;

    fn voters(bed: &Testbed) -> BTreeSet<usize> {
        running(bed).into_iter().filter(|server| bed.engine(*server).cluster().is_meta_voter).collect()
    }

    #[test]
    fn dead_voters_are_replaced_and_return_as_learners() {
        let mut bed = Testbed::new(7);
        // The last failure leaves three of seven, which are a majority of the voters.
        let mut dead = Vec::new();
        for expected in [5, 5, 4, 3] {
            let victim = bed.meta_leader(running(&bed)[0]).unwrap();
            bed.kill(victim);
            dead.push(victim);
            bed.run_for(10 * SECOND);
            assert_eq!(voters(&bed).len(), expected);
        }
        bed.create_stream("S", 3, json!({}));
        dead.drain(..2).for_each(|server| bed.start(server));
        await_health(&mut bed);
        let five = voters(&bed);
        assert_eq!(five.len(), 5);
        dead.into_iter().for_each(|server| bed.start(server));
        bed.run_for(60 * SECOND);
        await_health(&mut bed);
        assert_eq!(voters(&bed), five);
    }

    #[test]
    fn learners_forget_a_lost_leader_and_can_rescue_the_group() {
        for (seed, keeps_leader) in (0..6).zip([false, true].into_iter().cycle()) {
            let mut bed = Testbed::with(7, seed, |_, _| {});
            bed.create_stream("S", 1, json!({}));
            bed.world().conditions.reordering = 50;
            bed.world().conditions.network_delay = 10 * MILLISECOND;
            // The group hibernates a second after its last entry.
            bed.run_for(900 * MILLISECOND + seed * 100 * MILLISECOND);
            let spared = bed.meta_leader(0).filter(|_| keeps_leader);
            voters(&bed).into_iter().filter(|own| Some(*own) != spared).for_each(|own| bed.kill(own));
            bed.run_for(10 * SECOND);
            let survivors = running(&bed);
            assert!(survivors.iter().all(|server| bed.meta_leader(*server).is_none()), "seed {seed}");
            let answer = bed.api(survivors[1], SYSTEM_ACCOUNT, "META.RESCUE", json!({"quorum_needed": 1}));
            assert!(answer.is_object() && answer["error"].is_null(), "seed {seed}: {answer}");
            bed.create_stream("T", 1, json!({}));
        }
    }

    #[test]
    fn a_zone_gets_its_vote_back_only_once_its_server_stays_up() {
        let mut bed = Testbed::with(7, 1, |config, settings| {
            let zone = if config.server_name == server_name(6) { "az:b" } else { "az:a" };
            (settings.tags, settings.unique_tag) = (vec![zone.to_owned()], Some("az:".to_owned()));
        });
        assert!(voters(&bed).contains(&6));
        for _ in 0..3 {
            bed.kill(6);
            bed.run_for(10 * SECOND);
            bed.start(6);
            bed.run_for(10 * SECOND);
            assert!(voters(&bed).len() == 5 && !voters(&bed).contains(&6));
        }
        bed.run_for(30 * SECOND);
        assert!(voters(&bed).len() == 5 && voters(&bed).contains(&6));
    }
}

mod memory_streams {
    use super::*;

    #[test]
    fn an_intact_copy_serves_through_clean_restarts_while_a_server_is_down() {
        let mut bed = Testbed::new(3);
        bed.create_stream("M", 3, json!({"storage": "memory"}));
        store(&mut bed, 0, "M", "x", 5);
        bed.kill(2);
        bed.run_for(3 * SECOND);
        for (restarted, last) in [(1, 6), (0, 7)] {
            bed.stop(restarted);
            bed.start(restarted);
            await_health(&mut bed);
            assert_eq!(store(&mut bed, 0, "M", "x", 1), last);
        }
        bed.start(2);
        await_health(&mut bed);
        assert_holds(&mut bed, "M", &[0, 1, 2], &[("x", 7)]);
    }

    #[test]
    fn a_short_partition_of_the_only_complete_copy_loses_nothing() {
        let mut bed = Testbed::new(3);
        bed.create_stream("M", 3, json!({"storage": "memory"}));
        bed.move_leader("M", 2);
        cut_off(&mut bed, 0);
        store(&mut bed, 2, "M", "x", 5);
        bed.kill(1);
        bed.world().repair_links();
        cut_off(&mut bed, 2);
        bed.start(1);
        bed.run_for(6 * SECOND);
        bed.world().repair_links();
        await_health(&mut bed);
        assert_holds(&mut bed, "M", &[0, 1, 2], &[("x", 5)]);
    }

    #[test]
    fn a_replica_that_missed_an_empty_restart_discards_its_messages() {
        let mut bed = Testbed::new(3);
        bed.create_stream("M", 3, json!({"storage": "memory"}));
        store(&mut bed, 0, "M", "old", 5);
        cut_off(&mut bed, 2);
        (0..2).for_each(|server| bed.kill(server));
        (0..2).for_each(|server| bed.start(server));
        bed.rescue_stream("M");
        assert_eq!(store(&mut bed, 0, "M", "new", 20), 20);
        bed.world().repair_links();
        await_health(&mut bed);
        assert_holds(&mut bed, "M", &[0, 1, 2], &[("new", 20)]);
    }

    #[test]
    fn a_former_replica_of_an_unreplicated_stream_does_not_pass_for_its_new_history() {
        let mut bed = Testbed::new(3);
        let mut config = bed.create_stream("M", 3, json!({"storage": "memory"}));
        bed.move_leader("M", 0);
        store(&mut bed, 0, "M", "old", 5);
        bed.run_for(SECOND);
        cut_off(&mut bed, 2);
        bed.run_for(3 * SECOND);
        config["num_replicas"] = 1.into();
        update(&mut bed, 0, &config);
        bed.run_for(2 * SECOND);
        restart(&mut bed, 0);
        bed.run_for(5 * SECOND);
        assert_eq!(store(&mut bed, 0, "M", "new", 20), 20);
        config["num_replicas"] = 3.into();
        update(&mut bed, 0, &config);
        // The third server then gets the catalogue as a snapshot, and never sees that it was removed.
        for number in 0..1100 {
            config["description"] = number.to_string().into();
            update(&mut bed, 0, &config);
        }
        bed.world().repair_links();
        await_health(&mut bed);
        assert_holds(&mut bed, "M", &[0, 1, 2], &[("new", 20)]);
    }
}

mod lost_servers {
    use super::*;

    fn holders(bed: &mut Testbed, stream: &str) -> Vec<usize> {
        bed.replicas(stream).into_keys().collect()
    }

    #[test]
    fn the_unreplicated_stream_of_a_removed_dead_server_restarts_empty() {
        let mut bed = Testbed::new(5);
        bed.create_stream("S", 1, json!({}));
        store(&mut bed, 0, "S", "old", 5);
        let victim = holders(&mut bed, "S")[0];
        let via = (victim + 1) % 5;
        bed.kill(victim);
        remove(&mut bed, via, victim);
        assert_eq!(store(&mut bed, via, "S", "new", 1), 1);
        await_health(&mut bed);
    }

    #[test]
    fn a_stream_continues_once_its_dead_majority_is_removed() {
        let mut bed = Testbed::new(5);
        bed.create_stream("S", 3, json!({}));
        store(&mut bed, 0, "S", "old", 5);
        bed.run_for(SECOND);
        let [via, first, second] = holders(&mut bed, "S")[..] else { panic!("not three replicas") };
        [first, second].into_iter().for_each(|server| bed.kill(server));
        bed.run_for(5 * SECOND);
        [first, second].into_iter().for_each(|server| remove(&mut bed, via, server));
        assert_eq!(store(&mut bed, via, "S", "new", 1), 6);
        await_health(&mut bed);
        let all = running(&bed);
        assert_holds(&mut bed, "S", &all, &[("old", 5), ("new", 1)]);
    }

    /// A stream on server 0 with 4 MiB, and links on which it takes seconds to move.
    fn slow_to_move() -> (Testbed, Value) {
        let mut bed = Testbed::new(3);
        let config = bed.create_stream("S", 1, json!({"placement": placed_on(0)}));
        store(&mut bed, 0, "S", &"x".repeat(MIB / 8), 32);
        bed.world().set_links(LinkSpeed::megabits(8));
        (bed, config)
    }

    #[test]
    fn a_removed_server_that_restarts_while_its_stream_moves_loses_nothing() {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 1, json!({}));
        store(&mut bed, 0, "S", &"x".repeat(MIB / 8), 32);
        bed.world().set_links(LinkSpeed::megabits(8));
        let source = holders(&mut bed, "S")[0];
        let via = (source + 1) % 3;
        bed.api(
            via,
            SYSTEM_ACCOUNT,
            "META.LEADER.STEPDOWN",
            json!({"placement": {"preferred": server_name(via)}}),
        );
        remove(&mut bed, via, source);
        bed.run_for(SECOND);
        bed.kill(source);
        bed.run_for(20 * SECOND);
        bed.start(source);
        await_health(&mut bed);
        assert_eq!(info(&mut bed, via, "S")["state"]["messages"], 32);
    }

    #[test]
    fn a_move_whose_target_is_lost_falls_back_to_its_source() {
        for is_removed in [false, true] {
            let (mut bed, mut config) = slow_to_move();
            config["placement"] = placed_on(1);
            assert!(update(&mut bed, 0, &config)["cluster"]["desired"].is_object());
            bed.run_for(SECOND);
            bed.kill(1);
            if is_removed {
                remove(&mut bed, 0, 1);
            }
            bed.run_for(if is_removed { 5 * SECOND } else { 40 * SECOND });
            let info = info(&mut bed, 0, "S");
            assert_eq!(info["config"]["placement"], placed_on(0), "{info}");
            assert_eq!(info["cluster"], json!({"name": "sim", "leader": "n0"}));
            assert_eq!(store(&mut bed, 0, "S", "x", 1), 33);
        }
    }

    #[test]
    fn a_store_is_taken_back_after_it_was_given_up() {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({}));
        bed.create_stream("ONE", 1, json!({"placement": placed_on(2)}));
        let store_in_both =
            |bed: &mut Testbed, body| ["S", "ONE"].map(|stream| store(bed, 0, stream, body, 5));
        store_in_both(&mut bed, "before");
        let volume = bed.wipe(2);
        bed.start(2);
        bed.rescue_stream("ONE");
        await_health(&mut bed);
        assert_eq!(store_in_both(&mut bed, "between"), [10, 5]);

        bed.kill(2);
        let stand_in = std::mem::replace(&mut bed.cluster.servers[2].disk, volume);
        bed.start(2);
        bed.rescue_stream("ONE");
        await_health(&mut bed);
        assert_holds(&mut bed, "S", &[0, 1, 2], &[("before", 5), ("between", 5)]);
        assert_holds(&mut bed, "ONE", &[2], &[("before", 5)]);

        // The other store still has the messages from in between.
        bed.kill(2);
        bed.cluster.servers[2].disk = stand_in;
        bed.start(2);
        bed.rescue_stream("ONE");
        await_health(&mut bed);
        assert_holds(&mut bed, "ONE", &[2], &[("between", 5)]);
    }

    #[test]
    fn a_store_that_runs_beside_its_replacement_serves_nothing() {
        let mut bed = Testbed::new(5);
        bed.create_stream("ONE", 1, json!({"placement": placed_on(2)}));
        store(&mut bed, 0, "ONE", "old", 5);
        let volume = bed.wipe(2);
        bed.start(2);
        bed.rescue_stream("ONE");
        await_health(&mut bed);
        bed.kill(4);
        bed.run_for(3 * SECOND);
        bed.cluster.servers[4].disk = volume;
        bed.cluster.servers[4].configure = Some(Arc::new(|config, _| config.server_name = server_name(2)));
        bed.start(4);
        bed.run_for(10 * SECOND);
        assert_eq!(store(&mut bed, 0, "ONE", "new", 1), 1);
        // Nor does it take over while the replacement restarts.
        bed.kill(2);
        bed.run_for(5 * SECOND);
        assert!(bed.engine(4).cluster().problems[0].contains("another store has replaced this one"));
        assert_eq!(bed.leader("ONE"), None);
        bed.start(2);
        assert_eq!(store(&mut bed, 0, "ONE", "new", 1), 2);
    }
}

mod forks {
    use super::*;

    /// While server 2 is down, 0 and 1 store `lost` messages and create a stream. Server 0 then returns to an old
    /// copy of its store, and stores `later` messages with server 2. Server 1, the only witness, is down.
    fn forked(lost: usize, later: usize) -> Testbed {
        let mut bed = Testbed::new(3);
        bed.create_stream("S", 3, json!({}));
        bed.create_stream("ONE", 1, json!({"placement": placed_on(1)}));
        ["S", "ONE"].into_iter().for_each(|stream| assert_eq!(store(&mut bed, 0, stream, "first", 10), 10));
        bed.run_for(2 * SECOND);
        [2, 0].into_iter().for_each(|server| bed.kill(server));
        let copy = bed.cluster.servers[0].disk.fork(1);
        bed.start(0);
        store(&mut bed, 0, "S", "lost", lost);
        bed.create_stream("LOST", 3, json!({}));
        store(&mut bed, 0, "LOST", "lost", 30);
        bed.run_for(2 * SECOND);
        [1, 0].into_iter().for_each(|server| bed.kill(server));
        bed.cluster.servers[0].disk = copy;
        [0, 2].into_iter().for_each(|server| bed.start(server));
        store(&mut bed, 0, "S", "later", later);
        bed.create_stream("LATER", 3, json!({}));
        store(&mut bed, 0, "LATER", "later", 3);
        bed.run_for(2 * SECOND);
        bed
    }

    fn assert_joined(bed: &mut Testbed, kept: (&str, usize)) {
        bed.run_for(5 * SECOND);
        await_health(bed);
        assert_holds(bed, "S", &[0, 1, 2], &[("first", 10), kept]);
        assert_holds(bed, "LATER", &[0, 1, 2], &[("later", 3)]);
        assert_holds(bed, "ONE", &[1], &[("first", 10)]);
        for server in 0..3 {
            let account = bed.engine(server).directory().account(ACCOUNT).unwrap();
            assert!(account.stream(b"LOST").is_none());
        }
    }

    #[test]
    fn every_replica_ends_with_the_longer_history() {
        for (lost, later, kept) in [(20, 40, ("later", 40)), (40, 20, ("lost", 40)), (20, 0, ("lost", 20))] {
            let mut bed = forked(lost, later);
            bed.start(1);
            assert_joined(&mut bed, kept);
        }
    }

    #[test]
    fn the_histories_do_not_mix_while_the_outdated_server_is_down() {
        let mut bed = forked(20, 40);
        bed.kill(0);
        bed.start(1);
        bed.run_for(10 * SECOND);
        assert_eq!(bed.leader("S"), None);
        bed.start(0);
        assert_joined(&mut bed, ("later", 40));
    }
}

/// The replicas of a stream that do not vote yet, by its info.
fn pending(bed: &mut Testbed, via: usize, stream: &str) -> Vec<String> {
    let info = info(bed, via, stream);
    let replicas = info["cluster"]["replicas"].as_array().unwrap_or_else(|| panic!("{info}"));
    assert!(
        replicas.len() == 2 && replicas.iter().all(|own| own["pending"] != true || own["current"] == false)
    );
    let pending = replicas.iter().filter(|replica| replica["pending"] == true);
    pending.map(|replica| replica["name"].as_str().unwrap().to_owned()).collect()
}

/// Checks that the info of a stream that grows from server 0 shows when an acknowledgement needs a second disk.
fn assert_growth_is_shown(bed: &mut Testbed, others: Range<usize>) {
    store(bed, 0, "S", "x", 1);
    assert_eq!(pending(bed, 0, "S"), Vec::from_iter(others.clone().map(server_name)));
    assert!(bed.run_until(60 * SECOND, |bed| pending(bed, 0, "S").len() < 2));
    bed.move_leader("S", 0);
    others.for_each(|server| bed.world().break_link(0, server, Outage::Silent));
    let ticket = bed.publish(0, "S", 1);
    bed.wait(ticket);
    assert_eq!(bed.acked(ticket), None);
}

#[test]
fn new_replicas_are_pending_until_an_acknowledgement_needs_them() {
    let mut bed = Testbed::new(3);
    let mut config = bed.create_stream("S", 1, json!({"placement": placed_on(0)}));
    store(&mut bed, 0, "S", &"x".repeat(MIB / 8), 32);
    bed.world().set_links(LinkSpeed::megabits(8));
    (config["num_replicas"], config["placement"]) = (3.into(), Value::Null);
    update(&mut bed, 0, &config);
    assert_growth_is_shown(&mut bed, 1..3);
}

#[test]
fn the_replicas_of_a_new_epoch_are_pending_until_an_acknowledgement_needs_them() {
    let mut bed = Testbed::new(3);
    bed.create_stream("S", 3, json!({"storage": "memory"}));
    store(&mut bed, 0, "S", &"x".repeat(MIB / 8), 32);
    bed.run_for(SECOND);
    bed.world().set_links(LinkSpeed::megabits(8));
    (1..3).for_each(|server| bed.kill(server));
    (1..3).for_each(|server| bed.start(server));
    bed.run_for(SECOND);
    assert_growth_is_shown(&mut bed, 1..3);
}
