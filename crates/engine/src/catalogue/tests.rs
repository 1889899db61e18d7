//! Tests of the catalogue.

use api::jetstream::stream::StreamConfig;
use multiraft::{GroupId, NodeId};

use super::*;

fn config(name: &str, max_bytes: i64) -> StreamConfig {
    let subjects = vec![name.to_lowercase()];
    StreamConfig { name: name.to_owned(), subjects, max_bytes, num_replicas: 1, ..StreamConfig::default() }
}

fn apply(catalogue: &mut Catalogue, command: &Command) -> Vec<GroupId> {
    catalogue.apply(Command::decode(&command.encode()).unwrap())
}

fn create(catalogue: &mut Catalogue, account: &str, config: StreamConfig, nodes: &[u32]) -> Vec<GroupId> {
    let asset = Asset {
        account: account.into(),
        group: catalogue.next_group(),
        created: 5,
        config: config.into(),
        config_version: 0,
        durables: None,
        early_config_version: None,
        assignment: Assignment::new(&Vec::from_iter(nodes.iter().copied().map(NodeId))).into(),
    };
    apply(catalogue, &Command::Create(asset.into()))
}

fn delete(catalogue: &mut Catalogue, name: &str) -> Vec<GroupId> {
    apply(catalogue, &Command::Delete { account: "A".into(), name: name.into() })
}

fn register(catalogue: &mut Catalogue, node: u32, profile: Profile, replaces: Option<u32>) {
    let (node, replaces) = (NodeId(node), replaces.map(NodeId));
    let (profile, lineage) = (profile.into(), Lineage::default());
    apply(catalogue, &Command::Register { node, profile, amnesia: Amnesia::ALL, replaces, lineage });
}

/// Three servers with a file stream (16) and a memory stream (17) on all of them.
fn cluster() -> Catalogue {
    let mut catalogue = Catalogue::default();
    (1..=3).for_each(|node| register(&mut catalogue, node, Profile::default(), None));
    create(&mut catalogue, "A", config("F", 10), &[1, 2, 3]);
    create(&mut catalogue, "A", StreamConfig { storage: Storage::Memory, ..config("M", 0) }, &[1, 2, 3]);
    catalogue
}

#[test]
fn a_recreated_stream_has_a_new_group() {
    let mut catalogue = Catalogue::default();
    assert_eq!(create(&mut catalogue, "A", config("S", 0), &[1]), [16].map(GroupId));
    assert!(create(&mut catalogue, "A", config("S", 0), &[1]).is_empty());
    assert_eq!(delete(&mut catalogue, "S"), [16].map(GroupId));
    assert!(delete(&mut catalogue, "S").is_empty());
    assert_eq!(create(&mut catalogue, "A", config("S", 0), &[1]), [18].map(GroupId));
}

#[test]
fn a_snapshot_round_trips() {
    let mut catalogue = cluster();
    catalogue.rescue(FIRST_NODE, Rescue::IfMajorityLost);
    assert_eq!(Catalogue::decode(&catalogue.encode(None)).unwrap(), (catalogue, None));
}

#[test]
fn totals_and_subjects_follow_every_change() {
    let mut catalogue = Catalogue::default();
    for (account, config) in [("A", config("S", 100)), ("A", config("T", -1)), ("B", config("S", 7))] {
        create(&mut catalogue, account, config, &[1]);
    }
    let totals = |catalogue: &Catalogue| {
        let account = catalogue.totals("A").next().unwrap();
        (account.streams, account.bytes, catalogue.load(NodeId(1)).reserved(Storage::File))
    };
    assert_eq!(totals(&catalogue), (2, 100, 107));
    assert!(catalogue.overlaps("A", "U", &["*".to_owned()]));
    assert!(!catalogue.overlaps("A", "S", &["s".to_owned()]));
    assert!(!catalogue.overlaps("C", "S", &["s".to_owned()]));
    let config = StreamConfig { subjects: vec!["other".to_owned()], ..config("S", 1000) }.into();
    apply(&mut catalogue, &Command::Update { account: "A".into(), config, assignment: None });
    assert_eq!(totals(&catalogue), (2, 1000, 1007));
    assert!(!catalogue.overlaps("A", "T", &["s".to_owned()]));
    assert!(catalogue.overlaps("A", "T", &["other".to_owned()]));
    delete(&mut catalogue, "S");
    assert_eq!(totals(&catalogue), (1, 0, 7));
    assert!(!catalogue.overlaps("A", "T", &[">".to_owned()]));
}

#[test]
fn groups_that_were_never_created_are_lost_until_their_files_are_gone() {
    let mut catalogue = Catalogue::default();
    create(&mut catalogue, "A", config("S", 0), &[1]);
    delete(&mut catalogue, "S");
    assert!(!catalogue.find_lost([16].map(GroupId).into_iter()));
    assert!(catalogue.find_lost([16, 19].map(GroupId).into_iter()));
    assert_eq!(create(&mut catalogue, "A", config("T", 0), &[1]), [GroupId(20)]);
    let mut again = Catalogue::decode(&catalogue.encode(None)).unwrap().0;
    assert!(!again.find_lost([16, 19].map(GroupId).into_iter()));
    assert!(again.is_deleted(GroupId(16)) && !again.is_deleted(GroupId(19)));
    assert!(again.find_lost(std::iter::empty()) && again.lost().is_empty());
}

#[test]
fn replicas_get_new_ids_exactly_when_they_may_have_lost_data() {
    let ids = |catalogue: &Catalogue, node| {
        let of = |group| catalogue.group(group).unwrap().assignment.replica_on(node);
        [of(GroupId(16)), of(GroupId(17)), catalogue.servers.get(node).map(|server| server.meta_replica)]
    };
    let changed_by = |profile| {
        let mut catalogue = cluster();
        register(&mut catalogue, 2, profile, None);
        [0, 1, 2].map(|at| ids(&catalogue, NodeId(2))[at] != ids(&cluster(), NodeId(2))[at])
    };
    assert_eq!(changed_by(Profile { storage_max: 1, ..Profile::default() }), [false, false, false]);
    assert_eq!(changed_by(Profile { boot: 1, ..Profile::default() }), [false, true, false]);
    assert_eq!(changed_by(Profile { incarnation: 1, ..Profile::default() }), [true, true, true]);
    let mut catalogue = cluster();
    register(&mut catalogue, 4, Profile::default(), Some(2));
    assert_eq!(catalogue.group(GroupId(16)).unwrap().assignment.target_nodes(), [1, 4, 3].map(NodeId));
    assert!(!catalogue.servers.is_active(NodeId(2)));
}

#[test]
fn meta_voters_are_spread_over_zones() {
    let mut catalogue = Catalogue::default();
    for (node, zone) in (1..).zip(["a", "a", "a", "a", "b", "b", "c"]) {
        register(&mut catalogue, node, Profile { zone: zone.to_owned(), ..Profile::default() }, None);
    }
    let learners = catalogue.servers.meta_target().1;
    assert_eq!(learners.iter().map(|id| id.node().0).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn meta_voters_are_spread_over_clusters_and_exclude_leafnodes() {
    let mut catalogue = Catalogue::default();
    // The first record is older than cluster names.
    for (node, cluster) in (1..).zip(["", "a", "a", "a", "leaf", "b", "b", "b", "c"]) {
        let profile =
            Profile { cluster: cluster.to_owned(), is_extension: cluster == "leaf", ..Profile::default() };
        register(&mut catalogue, node, profile, None);
    }
    let voters = |catalogue: &Catalogue| {
        Vec::from_iter(catalogue.servers.meta_target().0.iter().map(|id| id.node().0))
    };
    assert_eq!(voters(&catalogue), [1, 6, 9, 2, 7]);
    apply(&mut catalogue, &Command::PromoteServer { node: NodeId(8) });
    assert_eq!(voters(&catalogue), [8, 1, 9, 2, 6]);
}

#[test]
fn absent_voters_are_replaced_within_their_zone_until_an_older_release_joins() {
    let mut catalogue = Catalogue::default();
    let profile =
        |zone: &str, version| Profile { zone: zone.to_owned(), versions: (1, version), ..Profile::default() };
    for (node, zone) in (1..).zip(["a", "a", "a", "b", "b", "c", "c"]) {
        register(&mut catalogue, node, profile(zone, 3), None);
    }
    let voters = |catalogue: &Catalogue| {
        BTreeSet::from_iter(catalogue.servers.meta_target().0.iter().map(|id| id.node().0))
    };
    let mut rank = |absent: &[u32]| {
        let incumbents = voters(&catalogue).into_iter().map(NodeId).collect();
        apply(
            &mut catalogue,
            &Command::RankServers(Ranking {
                absent: absent.iter().copied().map(NodeId).collect(),
                incumbents,
            }),
        );
        Vec::from_iter(voters(&catalogue))
    };
    assert_eq!(rank(&[6]), [1, 2, 4, 5, 7]);
    assert_eq!(rank(&[]), [1, 2, 4, 5, 7]);
    assert_eq!(rank(&[3, 4, 5, 6]), [1, 2, 4, 5, 7]);
    register(&mut catalogue, 3, profile("a", 2), None);
    assert_eq!(voters(&catalogue), [1, 2, 4, 5, 6].into());
}

#[test]
fn a_server_record_from_before_super_clusters_is_read_and_written_unchanged() {
    let old = concat!(
        r#"{"version":2,"applied":3,"next_group":0,"skipped":[],"servers":{"list":[{"node":1,"profile":{"#,
        r#""store":7,"name":"n0","tags":[],"zone":"","memory_max":1,"storage_max":2,"boot":8,"started":9,"#,
        r#""incarnation":0,"versions":[1,1]},"state":"active","meta_replica":1}],"version":1,"last_node":1},"#,
        r#""raft":null,"streams":[]}"#
    );
    let catalogue = Catalogue::decode(old.as_bytes()).unwrap().0;
    assert_eq!(catalogue.servers.meta_target().0, [ReplicaId::STANDALONE]);
    assert_eq!(catalogue.encode(None), old);
}

#[test]
fn a_rescue_never_deletes_streams_that_the_survivor_missed() {
    let mut catalogue = cluster();
    catalogue.rescue(FIRST_NODE, Rescue::IfMajorityLost);
    assert!(catalogue.next_group() > GroupId(18) && !catalogue.is_deleted(GroupId(18)));
}

#[test]
fn version_1_is_read_and_unknown_records_are_refused() {
    let old = br#"{"version":1,"create":{"account":"A","group":16,"created":5,"config":{"name":"S"}}}"#;
    let Command::Create(asset) = Command::decode(old).unwrap() else { panic!("not a creation") };
    assert_eq!(asset.assignment.replicas, [ReplicaId::STANDALONE]);
    assert!(matches!(Command::decode(br#"{"version":99,"new":{}}"#), Err(DecodeError::Version(99))));
    assert!(Catalogue::decode(b"{}").is_err() && Command::decode(b"nonsense").is_err());
}

#[test]
fn only_finalization_writes_records_that_the_previous_release_refuses() {
    let (mut catalogue, finalize) = (Catalogue::default(), Command::Finalize(ClusterVersion(4)));
    assert_eq!(catalogue.cluster_version(), ClusterVersion(0));
    assert!(catalogue.encode(None).starts_with(br#"{"version":2,"#));
    assert_eq!(finalize.encode(), r#"{"version":4,"finalize":4}"#);
    catalogue.apply(Command::decode(&finalize.encode()).unwrap());
    let snapshot = catalogue.encode(None);
    assert!(snapshot.starts_with(br#"{"version":4,"#));
    assert_eq!(Catalogue::decode(&snapshot).unwrap().0.cluster_version(), ClusterVersion(4));
}

#[test]
fn only_the_first_finalization_marks_the_streams_that_have_sources() {
    let mut catalogue = Catalogue::default();
    let sourcing = |name| StreamConfig { sources: vec![Default::default()], ..config(name, 0) };
    create(&mut catalogue, "A", sourcing("EARLY"), &[1]);
    create(&mut catalogue, "A", config("PLAIN", 0), &[1]);
    let update = Command::Update { account: "A".into(), config: sourcing("EARLY").into(), assignment: None };
    apply(&mut catalogue, &update);
    // Release 0.1.0 leaves no mark in its snapshot.
    let (early, mut snapshot) = (catalogue.early_sources(), catalogue.clone());
    snapshot.servers.finalized = Some(ClusterVersion(6));
    snapshot.mark_early_sources(early);
    apply(&mut catalogue, &Command::Finalize(ClusterVersion(6)));
    assert_eq!(catalogue, snapshot);

    apply(&mut catalogue, &update);
    create(&mut catalogue, "A", sourcing("LATE"), &[1]);
    apply(&mut catalogue, &Command::Finalize(ClusterVersion(7)));
    let catalogue = Catalogue::decode(&catalogue.encode(None)).unwrap().0;
    let marks = ["EARLY", "PLAIN", "LATE"].map(|name| catalogue.get("A", name).unwrap().early_config_version);
    assert_eq!(marks, [Some(1), None, None]);
}
