//! `myelin jobs`.

use std::process::Output;

use serde_json::{Value, json};
use testkit::jetstream::{self, CONFIG, JetStream, ack_subject};
use testkit::{Client, Message, Server, Target};
use tokio::process::Command;

use super::replay;

const HOUR: u64 = 3_600_000_000_000;

/// Runs an action for the consumer `w` of `WORK`. In its flags, a comma stands for a space within a value.
async fn run(server: &Server, arguments: &str) -> Output {
    let mut words = arguments.split(' ').map(|word| word.replace(',', " "));
    let mut command = Command::new(testkit::broker());
    command.args(["jobs", "--server", &server.client_addr().to_string()]).args(words.next());
    command.args(["WORK", "w"]).args(words).kill_on_drop(true).output().await.unwrap()
}

/// Checks the exit code, and that the output has this text. Runs of spaces count as one.
async fn expect(server: &Server, arguments: &str, code: i32, text: &str) {
    let output = run(server, arguments).await;
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let squeezed = Vec::from_iter(printed.split(' ').filter(|word| !word.is_empty())).join(" ");
    assert!(
        output.status.code() == Some(code) && squeezed.contains(text),
        "{arguments}: {}: {printed}",
        output.status
    );
}

/// One field of each object that `--json` prints, and the `--start` of the next page.
async fn page(server: &Server, arguments: &str, field: &str) -> (Value, Option<String>) {
    let output = run(server, &format!("{arguments} --json")).await;
    assert!(output.status.success(), "{arguments}: {output:?}");
    let objects = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let note = String::from_utf8(output.stderr).unwrap();
    let start = note.split_once("--start ").map(|(_, start)| start.trim().to_owned());
    (objects.map(|object| object.unwrap()[field].take()).collect(), start)
}

async fn column(server: &Server, arguments: &str, field: &str) -> Value {
    page(server, arguments, field).await.0
}

/// Creates the queue with these further settings of its consumer.
async fn create(js: &mut JetStream, settings: Value) {
    js.stream(json!({"name": "WORK", "subjects": ["work.>"], "retention": "workqueue"})).await;
    let mut config =
        json!({"durable_name": "w", "ack_policy": "explicit", "ack_wait": HOUR, "fairness_key": "tokens:2"});
    config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    js.consumer("WORK", config).await;
}

async fn queue(settings: Value) -> (Server, JetStream) {
    let server = jetstream::server(&Target::myelin()).await;
    let mut js = JetStream::over(Client::ready_with(&server, json!({"name": "painter"})).await).await;
    create(&mut js, settings).await;
    (server, js)
}

async fn add(js: &mut JetStream, key: &str, jobs: usize) {
    for job in 1..jobs {
        js.client.publish(&format!("work.{key}.{job}"), "job").await;
    }
    js.publish(&format!("work.{key}.{jobs}"), "job").await;
}

/// Takes the next job, and gives it a confirmed answer.
async fn answer(js: &mut JetStream, verb: &str) -> Message {
    let job = js.fetch_wait("WORK", "w", 1).await.remove(0);
    js.request(ack_subject(&job), "", verb).await;
    job
}

/// The jobs 1 to 6 of `acme` are exhausted, retrying, running, and three times waiting. `bolt` has the jobs 7 and 8.
async fn mixed_queue() -> (Server, JetStream, Message) {
    let (server, mut js) =
        queue(json!({"max_deliver": 2, "key_rules": "acme running=1; idle weight=2"})).await;
    add(&mut js, "acme", 6).await;
    for verb in ["-NAK", "-NAK", &format!(r#"-NAK {{"delay": {HOUR}}}"#)] {
        answer(&mut js, verb).await;
    }
    let running = answer(&mut js, "+WPI").await;
    add(&mut js, "bolt", 2).await;
    (server, js, running)
}

#[tokio::test]
async fn keys_and_jobs_are_shown_with_their_states() {
    let (server, _js, _) = mixed_queue().await;
    for (arguments, code, text) in [
        ("keys", 0, "FAILED HELD BY RULE\n acme 3 1 1 0 "),
        ("keys", 0, "s 100% of 3 running acme running=1\n bolt 2 0 0 0 "),
        ("keys", 0, "idle 0 0 0 0 - - - - idle weight=2\n\n3 keys listed"),
        ("keys --fairness-key bolt", 0, "1 key listed"),
        ("keys --fairness-key absent", 0, "0 keys listed"),
        ("list --state running", 0, "3 work.acme.3 running 1 "),
        ("show --seq 3", 0, "State running\nAttempts 1\nWorker painter ("),
        ("show --subject work.acme.2", 0, "State retrying\nAttempts 1\nWorker -\nNext attempt 2"),
        ("show --seq 1", 0, "State exhausted\nAttempts 2\nWorker -\nNext attempt -"),
        ("show --seq 4", 0, "Held by running"),
        ("show --seq 9", 1, "WORK/w: job not found"),
        ("show --seq 7 --fairness-key acme", 1, "job not found"),
        ("show", 2, "--seq"),
        ("show --subject work.>", 2, "without wildcards"),
        ("list --state done", 2, "possible values: waiting"),
        ("list --start x", 1, "use the next of a page"),
        ("list --key acme", 2, "use --fairness-key"),
        ("count --fairness-key acme", 0, "6 jobs up to --end-seq 8"),
        ("count --fairness-key acme --end-seq 4", 0, "4 jobs up to --end-seq 4"),
        ("count --fairness-key acme --state waiting", 0, "3 jobs"),
        ("count --fairness-key acme --state waiting --end-seq 5", 0, "2 jobs"),
        ("count --fairness-key acme --state exhausted", 0, "1 job up"),
        ("count --fairness-key bolt --state exhausted", 0, "0 jobs"),
    ] {
        expect(&server, arguments, code, text).await;
    }
    let states = json!(["exhausted", "retrying", "running", "waiting", "waiting", "waiting"]);
    assert_eq!(column(&server, "list --fairness-key acme", "state").await, states);
    assert_eq!(column(&server, "list --state waiting --end-seq 7", "seq").await, json!([4, 5, 6, 7]));
}

#[tokio::test]
async fn a_cancellation_ends_only_the_jobs_that_it_names() {
    let (server, mut js, running) = mixed_queue().await;
    for arguments in [
        "cancel --fairness-key acme",
        "cancel --force",
        "cancel --force --state waiting",
        "cancel --force --fairness-key=",
        "cancel --force --fairness-key *",
        "cancel --force --fairness-key acme --limit 1",
        "cancel --force --seq 3 --state waiting",
    ] {
        expect(&server, arguments, 2, "error: ").await;
    }
    add(&mut js, "acme", 1).await;
    for (flags, code, text, left) in [
        ("--seq 7 --fairness-key acme", 1, "job not found", json!([1, 2, 3, 4, 5, 6, 7, 8, 9])),
        ("--seq 7", 0, "1 job cancelled", json!([1, 2, 3, 4, 5, 6, 8, 9])),
        ("--fairness-key acme --state retrying", 0, "1 job to cancel", json!([1, 3, 4, 5, 6, 8, 9])),
        (
            "--fairness-key acme --end-seq 8",
            0,
            "5 jobs to cancel, up to --end-seq 8\n5 jobs cancelled",
            json!([8, 9]),
        ),
        ("--fairness-key acme --json", 0, r#""cancelled":1,"#, json!([8])),
        ("--fairness-key acme", 0, "0 jobs cancelled", json!([8])),
    ] {
        expect(&server, &format!("cancel --force {flags}"), code, text).await;
        assert_eq!(column(&server, "list", "seq").await, left, "{flags}");
    }
    assert!(js.request(ack_subject(&running), "", "+WPI").await.headers.starts_with("NATS/1.0 503"));
    js.until("STREAM.INFO.WORK", "only the job of bolt is left", |info| info["state"]["messages"] == 1).await;
}

#[tokio::test]
async fn replayed_and_given_up_jobs_are_counted_and_cancelled() {
    let (server, mut js) = queue(json!({"dead_letter_subject": "DEAD"})).await;
    js.stream(json!({"name": "DEAD"})).await;
    add(&mut js, "acme", 1).await;
    replay::fail(&mut js, "WORK", 1).await;
    js.ok("STREAM.UPDATE.DEAD", json!({"name": "DEAD", "subjects": ["elsewhere"]})).await;
    add(&mut js, "acme", 1).await;
    let job = js.fetch_wait("WORK", "w", 1).await.remove(0);
    js.ack_with(&job, "+TERM").await;
    js.until("CONSUMER.INFO.WORK.w", "it is given up", |info| info["dead_letters"]["pending"] == 1).await;
    replay::expect(&server, "replay DEAD", 0, "1 dead letter replayed").await;
    for (arguments, text) in [
        ("show --seq 1", "State waiting (replayed)"),
        ("count --fairness-key acme --state retrying", "0 jobs"),
        ("count --fairness-key acme --state given_up", "1 job up"),
        ("cancel --fairness-key acme --force", "2 jobs to cancel, up to --end-seq 2\n2 jobs cancelled"),
        ("list", "0 jobs listed"),
    ] {
        expect(&server, arguments, 0, text).await;
    }
}

#[tokio::test]
async fn lists_continue_where_they_have_ended_and_a_cancellation_takes_all_pages() {
    let (server, mut js) = queue(json!({"key_rules": "k00 weight=2; idle weight=2"})).await;
    for key in 0..25 {
        add(&mut js, &format!("k{key:02}"), key + 1).await;
    }
    let largest = Value::from_iter((5..25).rev().map(|key| format!("k{key:02}")));
    assert_eq!(column(&server, "keys --largest", "key").await, largest);
    let (first, start) = page(&server, "keys --limit 2", "key").await;
    let (rest, end) = page(&server, &format!("keys --start {}", start.unwrap()), "key").await;
    assert_eq!(
        (first, rest, end),
        (json!(["idle", "k00"]), (1..25).map(|key| format!("k{key:02}")).collect(), None)
    );

    add(&mut js, "many", 10_100).await;
    let (first, start) = page(&server, "list --fairness-key many", "seq").await;
    let second = format!("list --fairness-key many --limit 1500 --start {}", start.unwrap());
    assert_eq!([first, column(&server, &second, "seq").await], [326..426, 426..1926].map(Value::from_iter));
    expect(&server, "cancel --fairness-key many --force", 0, "\n10100 jobs cancelled").await;
    expect(&server, "list --limit 1000", 0, "\n325 jobs listed").await;
}

#[tokio::test]
async fn a_consumer_without_a_fairness_key_has_jobs_but_no_keys() {
    let (server, mut js) = queue(json!({"fairness_key": ""})).await;
    add(&mut js, "acme", 2).await;
    expect(&server, "list", 0, "2 jobs listed").await;
    expect(&server, "show --subject work.acme.2", 0, "Sequence 2").await;
    for arguments in ["keys", "cancel --force --seq 1", "cancel --force --fairness-key acme"] {
        expect(&server, arguments, 1, "needs a fairness key").await;
    }
    js.ok("CONSUMER.DELETE.WORK.w", Value::Null).await;
    expect(&server, "list", 1, "WORK/w: consumer not found").await;
}

#[tokio::test]
async fn names_reach_the_terminal_without_control_characters() {
    let (server, mut js) = queue(json!({})).await;
    let key = "a\u{1b}[2J\u{9b}b";
    add(&mut js, key, 1).await;
    let mut worker = JetStream::over(Client::ready_with(&server, json!({"name": key})).await).await;
    answer(&mut worker, "+WPI").await;
    let absent = format!("show --seq 1 --fairness-key x{key}");
    for action in ["keys", "list", "show --seq 1", &absent] {
        for flag in ["", " --json"] {
            let output = run(&server, &format!("{action}{flag}")).await;
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(
                printed.contains("[2J") && !printed.contains(['\u{1b}', '\u{9b}']),
                "{action}: {printed:?}"
            );
        }
    }
    assert_eq!(column(&server, "keys", "key").await, json!([key]));
    expect(&server, &format!("cancel --force --fairness-key {key}"), 0, "1 job cancelled").await;
}

#[tokio::test]
async fn a_tenant_sees_and_cancels_only_its_own_jobs() {
    let accounts = "accounts { A { jetstream: on, users: [{user: app, password: p}, {user: acme, password: p, permissions {
        publish: ['work.acme.>', '$JS.API.CONSUMER.JOBS.*.WORK.w.acme'], subscribe: '_INBOX_acme.>' }}] } }";
    let server = Server::start(&Target::myelin(), &format!("{CONFIG}{accounts}")).await;
    let mut js = JetStream::user(&server, "app", "p").await;
    create(&mut js, json!({})).await;
    add(&mut js, "bolt", 1).await;
    add(&mut js, "acme", 3).await;
    let (login, denied) = ("--user acme --password p", "Permissions Violation");
    expect(&server, &format!("list --fairness-key acme {login}"), 1, "--inbox-prefix").await;
    for (arguments, code, text) in [
        ("keys --fairness-key acme", 0, "1 key listed"),
        ("list --fairness-key acme", 0, "3 jobs listed"),
        ("show --fairness-key acme --seq 2", 0, "work.acme.1"),
        ("keys", 1, "needs its --fairness-key"),
        ("list", 1, denied),
        ("show --seq 1", 1, denied),
        ("rules --set acme,priority=9", 1, denied),
        ("cancel --force --seq 1", 1, denied),
        ("cancel --force --fairness-key bolt", 1, denied),
        ("show --fairness-key acme --seq 1", 1, "job not found"),
        ("show --fairness-key acme --subject work.bolt.1", 1, "job not found"),
        ("cancel --force --fairness-key acme --seq 1", 1, "job not found"),
        ("cancel --force --fairness-key acme --seq 2", 0, "1 job cancelled"),
        ("cancel --force --fairness-key acme", 0, "2 jobs cancelled"),
    ] {
        expect(&server, &format!("{arguments} {login} --inbox-prefix _INBOX_acme"), code, text).await;
    }
    assert_eq!(column(&server, "list --user app --password p", "subject").await, json!(["work.bolt.1"]));
}

#[tokio::test]
async fn one_rule_changes_and_the_rest_of_the_consumer_stays() {
    let rules = "acme weight=2\n> running=5";
    for form in
        [json!({"key_rules": rules}), json!({"metadata": {"myelin.dev/key-rules": rules, "team": "a"}})]
    {
        let (server, mut js) = queue(form).await;
        let before = js.ok("CONSUMER.INFO.WORK.w", Value::Null).await["config"].take();
        for (flags, rules) in [
            ("", json!(["acme weight=2", "> running=5"])),
            (" --set bolt,rate=1/s", json!(["acme weight=2", "bolt rate=1/s", "> running=5"])),
            (" --set acme,running=0", json!(["acme running=0", "bolt rate=1/s", "> running=5"])),
            (" --remove >", json!(["acme running=0", "bolt rate=1/s"])),
            (" --set *,weight=3", json!(["acme running=0", "bolt rate=1/s", "* weight=3"])),
            (" --remove acme", json!(["bolt rate=1/s", "* weight=3"])),
            (" --remove *", json!(["bolt rate=1/s"])),
            (" --remove bolt", json!([])),
            (" --set crux,backlog=0", json!(["crux backlog=0"])),
        ] {
            assert_eq!(column(&server, &format!("rules{flags}"), "rule").await, rules, "{flags}");
        }
        assert_eq!(js.publish_with("work.crux.1", &[], "job").await["error"]["err_code"], 20013);
        let after = js.ok("CONSUMER.INFO.WORK.w", Value::Null).await["config"].take();
        let others = |config: Value| {
            let text = serde_json::to_string_pretty(&config).unwrap().replace(',', "");
            Vec::from_iter(text.lines().filter(|line| !line.contains("rules\"")).map(str::to_owned))
        };
        assert_eq!(others(after), others(before));
    }
}

#[tokio::test]
async fn a_wrong_change_of_the_rules_is_refused() {
    let (server, _js) =
        queue(json!({"key_rules": "acme weight=2", "metadata": {"myelin.dev/owner": "x"}})).await;
    for (arguments, code, text) in [
        ("rules --set acme,weight=0", 2, "use a whole number from 1 to 1000"),
        ("rules --set a,weight=2;,b", 2, "one rule at a time"),
        ("rules --remove bolt", 1, "no rule has the pattern \"bolt\""),
        ("rules --remove acme", 1, "edit spec.keyRules"),
        ("rules", 0, "acme weight=2\n"),
    ] {
        expect(&server, arguments, code, text).await;
    }
}

/// A client plays the leader, because a real one has read a small backlog before it answers.
#[tokio::test]
async fn an_incomplete_answer_is_repeated_and_never_counts_as_success() {
    let server = Server::start(&Target::myelin(), "").await;
    let mut leader = Client::ready(&server).await;
    leader.subscribe("$JS.fake.API.>", "1").await;
    leader.flush().await;
    let (partial, whole) =
        (json!({"end_seq": 9, "complete": false}), json!({"end_seq": 9, "complete": true}));
    let keys = json!({"end_seq": 9, "complete": false, "keys": [{"key": "a", "waiting": 2, "running": 0, "retrying": 0, "unknown": 0}]});
    let some = json!({"end_seq": 9, "complete": false, "cancelled": 2});
    let cancel = "cancel --force --fairness-key a --state waiting --wait 0s";
    for (arguments, answers, code, text) in [
        ("keys --wait 1h", vec![&keys, &whole], 0, "0 keys listed"),
        ("keys --wait 0s", vec![&keys], 1, "1 key listed\nerror: WORK/w: the result is incomplete"),
        ("count --fairness-key a --wait 0s", vec![&keys, &whole], 1, "At least 2 jobs"),
        (
            cancel,
            vec![&keys, &some, &some, &whole],
            0,
            "At least 2 jobs to cancel, up to --end-seq 9\n4 jobs cancelled",
        ),
        (
            cancel,
            vec![&keys, &some, &partial],
            1,
            "2 jobs cancelled\nerror: WORK/w: the result is incomplete",
        ),
        ("cancel --force --seq 1 --wait 0s --json", vec![&partial], 1, r#""complete":false"#),
    ] {
        let play = async {
            for page in answers {
                let request = leader.message().await;
                if request.subject.contains("CANCEL.WORK.w.a") {
                    assert!(request.payload.contains(r#""end_seq":9"#), "{request:?}");
                }
                leader.publish(&request.reply.unwrap(), &page.to_string()).await;
            }
        };
        let arguments = format!("{arguments} --domain fake");
        tokio::join!(play, expect(&server, &arguments, code, text));
    }
}
