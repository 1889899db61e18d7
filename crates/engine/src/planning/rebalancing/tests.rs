//! Plans for typical and awkward layouts, executed step by step as the driver does.

use api::jetstream::stream::Storage;

use super::*;
use crate::planning::location::Location;

const MIB: u64 = 1 << 20;

fn servers(count: u32) -> Vec<Server<'static>> {
    let (room, unreserved) = ([u64::MAX; 2], [u64::MAX; 2]);
    let server = |node| Server { node, room, unreserved, ha_assets_room: u64::MAX, ..Server::default() };
    (0..count).map(NodeId).map(server).collect()
}

/// Streams with these sizes on the same servers, of which the first leads.
fn add(streams: &mut Vec<Stream<'_>>, nodes: &[u32], sizes: impl IntoIterator<Item = u64>) {
    for bytes in sizes {
        let (group, nodes) =
            (GroupId(streams.len() as u64), Vec::from_iter(nodes.iter().copied().map(NodeId)));
        streams.push(Stream {
            group,
            leader: nodes[0],
            nodes,
            bytes,
            storage: Storage::File,
            ..Stream::default()
        });
    }
}

fn streams(nodes: &[u32], sizes: impl IntoIterator<Item = u64>) -> Vec<Stream<'static>> {
    let mut streams = Vec::new();
    add(&mut streams, nodes, sizes);
    streams
}

/// Executes plans until one is empty. Returns the result and the moves.
fn settle(mut layout: Layout<'_>) -> (Layout<'_>, Vec<Move>) {
    let mut moves: Vec<Move> = Vec::new();
    while let Some(step) = plan(layout.clone(), moves.last().map(|last| last.kind)).next {
        for one in step.moves() {
            assert!(layout.allows(&one), "{one:?}");
            layout.apply(&one);
            moves.push(one);
        }
        assert!(moves.len() < 1000, "no end: {:?}", &moves[990..]);
    }
    assert_eq!(plan(layout.clone(), None), Plan::default());
    (layout, moves)
}

fn counts(layout: &Layout<'_>) -> Vec<u64> {
    layout.loads.iter().map(|load| load.replicas).collect()
}

fn bytes(layout: &Layout<'_>, slot: usize) -> Vec<u64> {
    layout.loads.iter().map(|load| load.bytes[slot]).collect()
}

fn leaders(layout: &Layout<'_>) -> Vec<u64> {
    layout.loads.iter().map(|load| load.leaders).collect()
}

#[track_caller]
fn assert_even(values: &[u64]) {
    let mean = values.iter().sum::<u64>() as f64 / values.len() as f64;
    assert!(values.iter().all(|value| (*value as f64 - mean).abs() <= (mean / 10.0).max(1.0)), "{values:?}");
}

/// A reproducible number below `bound`.
fn draw(state: &mut u64, bound: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % bound
}

#[test]
fn three_servers_grow_to_five_without_needless_moves() {
    let layout = Layout::new(servers(5), streams(&[0, 1, 2], [10 * MIB; 60]), false);
    let estimate = plan(layout.clone(), None);
    let (layout, moves) = settle(layout);
    [counts(&layout), bytes(&layout, 0), leaders(&layout)].iter().for_each(|values| assert_even(values));
    let copies = Vec::from_iter(moves.iter().filter(|own| own.kind == Kind::Replica));
    assert!(copies.iter().all(|own| own.from.0 < 3 && own.to.0 >= 3), "{copies:?}");
    assert_eq!((estimate.moves, estimate.bytes), (moves.len() as u64, copies.len() as u64 * 10 * MIB));
}

#[test]
fn mixed_replica_counts_sizes_and_storage_types_even_out() {
    for seed in 0..12 {
        let (mut state, mut streams) = (seed, Vec::new());
        for _ in 0..70 {
            let nodes: &[u32] =
                [&[0][..], &[1], &[2, 1, 0], &[1, 3, 4], &[0, 1, 2, 3, 4]][draw(&mut state, 5) as usize];
            add(&mut streams, nodes, [(1 + draw(&mut state, 100)) * MIB]);
        }
        streams.iter_mut().step_by(3).for_each(|stream| stream.storage = Storage::Memory);
        let (layout, _) = settle(Layout::new(servers(7), streams, false));
        [counts(&layout), bytes(&layout, 0), bytes(&layout, 1)].iter().for_each(|values| assert_even(values));
    }
}

#[test]
fn bytes_even_out_where_the_counts_are_even_already() {
    let mut streams = streams(&[0], [130 * MIB; 10]);
    add(&mut streams, &[1], [70 * MIB; 10]);
    let (layout, _) = settle(Layout::new(servers(2), streams, false));
    assert_even(&counts(&layout));
    assert_even(&bytes(&layout, 0));
}

#[test]
fn a_huge_stream_stays_and_its_server_keeps_its_share_of_the_others() {
    let mut streams = streams(&[0], [1000 * MIB]);
    add(&mut streams, &[0], [MIB; 49]);
    let (layout, moves) = settle(Layout::new(servers(5), streams, false));
    assert!(moves.iter().all(|own| own.group != GroupId(0)), "{moves:?}");
    assert_even(&counts(&layout));
}

#[test]
fn huge_streams_are_separated() {
    let mut streams = streams(&[0], [1000 * MIB; 2]);
    (1..5).for_each(|node| add(&mut streams, &[node], [MIB; 2]));
    let (layout, _) = settle(Layout::new(servers(5), streams, false));
    assert_ne!(layout.streams[0].nodes, layout.streams[1].nodes);
}

#[test]
fn differences_that_are_small_or_unavoidable_move_nothing() {
    let layouts: [&[&[u64]]; 4] = [
        &[&[1000 * MIB], &[], &[]],
        &[&[0; 2], &[0], &[0]],
        &[&[200_000; 5], &[0; 5]],
        &[&[10 * MIB; 32], &[10 * MIB; 28]],
    ];
    for sizes in layouts {
        let mut streams = Vec::new();
        (0..).zip(sizes).for_each(|(node, own)| add(&mut streams, &[node], own.iter().copied()));
        assert_eq!(plan(Layout::new(servers(sizes.len() as u32), streams, false), None), Plan::default());
    }
}

#[test]
fn a_server_gets_no_more_than_its_limits_allow() {
    let mut servers = servers(6);
    servers[2].room = [25 * MIB, u64::MAX];
    servers[3].unreserved = [60 * MIB, u64::MAX];
    servers[4].ha_assets_room = 4;
    servers[5].has_bad_disk = true;
    let mut streams = streams(&[0, 1], [10 * MIB; 30]);
    streams.iter_mut().for_each(|stream| stream.reserved = 20 * MIB);
    let (layout, _) = settle(Layout::new(servers, streams, false));
    assert_eq!(counts(&layout)[2..], [2, 3, 4, 0]);
    assert_even(&counts(&layout)[..2]);
}

#[test]
fn replicas_stay_in_different_zones_unless_the_stream_names_one() {
    let zones = ["az:a", "az:b", "az:c", "az:a"].map(|zone| vec![zone.to_owned()]);
    let mut servers = servers(5);
    for (server, tags) in servers.iter_mut().zip(&zones) {
        (server.tags, server.zone) = (tags, Some(tags[0].as_str()));
    }
    let (layout, _) = settle(Layout::new(servers.clone(), streams(&[0, 1, 2], [MIB; 20]), true));
    assert_eq!(counts(&layout), [10, 20, 20, 10, 0]);

    (servers[1].tags, servers[1].zone) = (&zones[0], Some("az:a"));
    let mut streams = streams(&[0, 1], [MIB; 12]);
    streams.iter_mut().for_each(|stream| stream.tags[0] = &zones[0]);
    assert_eq!(counts(&settle(Layout::new(servers, streams, true)).0), [8, 8, 0, 8, 0]);
}

#[test]
fn replicas_leave_a_shared_host_or_zone_and_do_not_return_for_balance() {
    for (locations, expected) in [
        (["1", "1", "2", "2", "3"], [5, 5, 5, 5, 10]),
        (["a/1", "a/2", "b/3", "b/4", "c/5"], [5, 5, 5, 5, 10]),
        (["a/1", "a/2", "a/3", "a/4", "a/5"], [6; 5]),
        (["1", "1", "2", "2", ""], [6; 5]),
    ] {
        let mut servers = servers(5);
        for (server, text) in servers.iter_mut().zip(locations) {
            server.location = (!text.is_empty()).then(|| Location::parse(text));
        }
        let (layout, _) = settle(Layout::new(servers, streams(&[0, 1, 2], [MIB; 10]), false));
        assert_eq!(counts(&layout), expected, "{locations:?}");
    }
}

#[test]
fn tags_requests_and_leafnode_remotes_limit_the_destinations() {
    let [ssd, hdd, no_hdd, account] = ["ssd", "hdd", "!hdd", "A"].map(|word| vec![word.to_owned()]);
    let both = [ssd.clone(), hdd].concat();
    let mut servers = servers(6);
    servers.iter_mut().for_each(|server| server.tags = &ssd);
    (servers[2].tags, servers[3].tags, servers[4].unlinked_accounts) = (&[], &both, &account);
    let mut streams = streams(&[0], [MIB; 12]);
    for stream in &mut streams {
        (stream.tags, stream.account, stream.avoided) = ([&ssd[..], &no_hdd], "A", vec![NodeId(5)]);
    }
    assert_eq!(counts(&settle(Layout::new(servers, streams, false)).0), [6, 6, 0, 0, 0, 0]);
}

#[test]
fn a_placed_leader_keeps_its_replica_and_its_role() {
    let mut streams = streams(&[0, 1], [MIB; 12]);
    streams.iter_mut().for_each(|stream| stream.is_leader_placed = true);
    let (layout, _) = settle(Layout::new(servers(3), streams, false));
    assert_eq!((counts(&layout), leaders(&layout)), (vec![12, 6, 6], vec![12, 0, 0]));
}

#[test]
fn leaders_even_out_without_a_copy_and_avoid_a_bad_disk() {
    let mut servers = servers(3);
    let (layout, moves) = settle(Layout::new(servers.clone(), streams(&[0, 1, 2], [MIB; 12]), false));
    assert_eq!((leaders(&layout), moves.len()), (vec![4; 3], 8));
    servers[2].has_bad_disk = true;
    assert_eq!(leaders(&settle(Layout::new(servers, streams(&[0, 1, 2], [MIB; 12]), false)).0), [6, 6, 0]);
}

#[test]
fn leaders_even_out_between_servers_that_share_no_stream() {
    let mut streams = streams(&[0, 1], [MIB; 3]);
    add(&mut streams, &[1, 2], [MIB; 2]);
    add(&mut streams, &[2, 1], [MIB]);
    // No replica can move.
    let servers = servers(3).into_iter().map(|server| Server { room: [0; 2], ..server }).collect();
    let (layout, moves) = settle(Layout::new(servers, streams, false));
    assert_eq!((leaders(&layout), moves.len()), (vec![2; 3], 2));
}

#[test]
fn random_layouts_with_extreme_sizes_and_limits_come_to_rest() {
    for seed in 0..300 {
        let mut state = seed;
        let (mut servers, mut streams) = (servers(2 + draw(&mut state, 6) as u32), Vec::new());
        for server in servers.iter_mut().skip(1) {
            server.room = [(); 2].map(|()| MIB << draw(&mut state, 20));
        }
        for _ in 0..draw(&mut state, 25) {
            let first = draw(&mut state, 2) as u32;
            let nodes = Vec::from_iter((first..servers.len() as u32).take(1 + draw(&mut state, 5) as usize));
            add(&mut streams, &nodes, [(1 + draw(&mut state, 9)) << draw(&mut state, 34)]);
        }
        streams.iter_mut().step_by(4).for_each(|stream| stream.storage = Storage::Memory);
        let replicas: usize = streams.iter().map(|stream| stream.nodes.len()).sum();
        let (_, moves) = settle(Layout::new(servers, streams, false));
        assert!(moves.len() <= 2 * replicas, "seed {seed}: {} moves of {replicas} replicas", moves.len());
    }
}

#[test]
fn a_plan_for_many_streams_is_cut_short_and_estimates_the_rest() {
    let plan = plan(Layout::new(servers(5), streams(&[0, 1, 2], [MIB; 20_000]), false), None);
    assert!(plan.next.is_some());
    assert_eq!((plan.moves / 1000, plan.bytes / MIB / 1000), (40, 24));
}
