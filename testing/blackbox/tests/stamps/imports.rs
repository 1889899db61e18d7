//! Messages that cross accounts.

use testkit::jetstream::JetStream;

use super::*;

/// An account whose user has its name in lower case.
fn account(name: &str, stamps: bool, lines: &str) -> String {
    let stamp = if stamps { "stamp: ['jobs.>']" } else { "" };
    format!("{name} {{ users: [{{user: {}, password: p}}]\n{stamp}\n{lines} }}\n", name.to_lowercase())
}

fn import(kind: &str, from: &str, share: bool) -> String {
    let one = |subject| format!("{{{kind}: {{account: {from}, subject: '{subject}'}}, share: {share}}}");
    format!("imports: [{}, {}]", one("jobs.>"), one("other"))
}

fn export(kind: &str) -> String {
    format!("exports: [{{{kind}: 'jobs.>'}}, {{{kind}: other}}]")
}

fn imported(account: &str) -> Value {
    json!({"account": account, "login": "import"})
}

/// The stamps of A's user on `jobs.a` and on `other`, in account B.
async fn stamps(accounts: &[String]) -> [Value; 2] {
    let server = server(&format!("accounts {{ {} }}", accounts.concat())).await;
    let (mut publisher, mut subscriber) = (user(&server, "a").await, subscriber(&server, "b", ">").await);
    [
        send(&mut publisher, "jobs.a", &mut subscriber).await,
        send(&mut publisher, "other", &mut subscriber).await,
    ]
}

#[tokio::test]
async fn a_service_import_names_the_user_only_with_share() {
    let own = stamp("A", "a", "password");
    for (in_a, in_b, share, expected) in [
        (false, true, true, [own.clone(), Value::Null]),
        (true, true, true, [own.clone(), Value::Null]),
        (true, false, true, [own, Value::Null]),
        (false, true, false, [imported("A"), Value::Null]),
        (true, true, false, [imported("A"), Value::Null]),
        (true, false, false, [Value::Null, Value::Null]),
        (false, false, true, [forgery(), forgery()]),
    ] {
        let accounts =
            [account("A", in_a, &import("service", "B", share)), account("B", in_b, &export("service"))];
        assert_eq!(stamps(&accounts).await, expected, "{in_a} {in_b} {share}");
    }
}

#[tokio::test]
async fn a_chain_of_imports_names_the_user_only_if_all_share() {
    for (first, second, expected) in [
        (true, true, stamp("A", "a", "password")),
        (true, false, imported("M")),
        (false, true, imported("M")),
    ] {
        let accounts = [
            account("A", false, &import("service", "M", first)),
            account("M", false, &format!("{}\n{}", export("service"), import("service", "B", second))),
            account("B", true, &export("service")),
        ];
        assert_eq!(stamps(&accounts).await, [expected, Value::Null], "{first} {second}");
    }
}

#[tokio::test]
async fn a_stream_import_passes_a_verified_stamp_only_with_share() {
    let own = stamp("A", "a", "password");
    for (in_a, in_b, share, expected) in [
        (true, true, true, own.clone()),
        (true, false, true, own),
        (true, true, false, imported("A")),
        (false, true, true, imported("A")),
        (true, false, false, Value::Null),
    ] {
        let accounts =
            [account("A", in_a, &export("stream")), account("B", in_b, &import("stream", "A", share))];
        assert_eq!(stamps(&accounts).await, [expected, Value::Null], "{in_a} {in_b} {share}");
    }
}

#[tokio::test]
async fn a_service_cannot_forge_the_stamp_of_its_response() {
    let exports = export("service");
    for (block, share) in [("", true), ("stamp: '>'", true), ("", false)] {
        let accounts = account("A", true, &import("service", "B", share));
        let config =
            format!("accounts {{ {accounts} {} }}", account("B", false, &format!("{block}\n{exports}")));
        let server = server(&config).await;
        let (mut requester, mut service) =
            (subscriber(&server, "a", "jobs.reply").await, subscriber(&server, "b", "other").await);
        requester.request("other", "jobs.reply", "").await;
        let reply = service.message().await.reply.unwrap();
        assert_eq!(send(&mut service, &reply, &mut requester).await, imported("B"), "{block} {share}");
    }
}

#[tokio::test]
async fn workers_in_another_account_see_the_stamps_of_jobs_only_with_share() {
    for (share, expected) in [(true, stamp("A", "a", "password")), (false, Value::Null)] {
        let next = "'$JS.API.CONSUMER.MSG.NEXT.S.w'";
        let queue =
            account("A", true, &format!("jetstream: true, exports: [{{service: {next}, response: stream}}]"));
        let workers = account(
            "B",
            false,
            &format!("imports: [{{service: {{account: A, subject: {next}}}, share: {share}}}]"),
        );
        let server =
            server(&format!("jetstream {{ store_dir: \"%DIR%/js\" }}\naccounts {{ {queue} {workers} }}"))
                .await;
        let mut js = JetStream::user(&server, "a", "p").await;
        js.stream(json!({"name": "S", "subjects": ["jobs.>"]})).await;
        js.consumer("S", json!({"durable_name": "w", "ack_policy": "explicit"})).await;
        js.publish("jobs.a", "x").await;
        let jobs = JetStream::user(&server, "b", "p").await.fetch_wait("S", "w", 1).await;
        assert_eq!(stamp_of(&jobs[0]), expected);
    }
}

/// A tenant's administrator can store any header before it lists subjects, and have a consumer deliver it.
#[tokio::test]
async fn a_tenant_cannot_pass_a_stamp_of_another_account() {
    let config = |stamps| {
        let tenant = account("T", stamps, &format!("jetstream: true\n{}", import("service", "B", true)));
        format!(
            "jetstream {{ store_dir: \"%DIR%/js\" }}\naccounts {{ {tenant} {} }}",
            account("B", true, &export("service"))
        )
    };
    let mut server = server(&config(false)).await;
    let mut js = JetStream::user(&server, "t", "p").await;
    js.stream(json!({"name": "S", "subjects": ["stored"]})).await;
    let own = stamp("T", "t", "password");
    for stored in [
        FORGED,
        r#"{"account":"T","login":"none","account":"A"}"#,
        r#"{"account":"T","user":"t","login":"password"}"#,
    ] {
        js.publish_with("stored", &[(NAME, stored)], "").await;
    }
    server.reload(&config(true)).await.unwrap();
    let mut service = subscriber(&server, "b", "jobs.>").await;
    js.consumer("S", json!({"durable_name": "c", "ack_policy": "none"})).await;
    js.send("$JS.API.CONSUMER.MSG.NEXT.S.c", "jobs.a", "", "3").await;
    for expected in [imported("T"), imported("T"), own] {
        assert_eq!(stamp_of(&service.message().await), expected);
    }
}
