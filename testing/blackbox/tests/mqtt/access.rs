//! Logins, permissions, limits, transports and monitoring.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::certs::{self, Authority, Names};
use testkit::jwt::{Key, Operator, payload};
use testkit::websocket::{BINARY, WebSocket, frame, request};
use testkit::{Builder, Client, Server, before_expiry};

use super::client::{Connect, Mqtt, QOS_1, QOS_2, RETAIN, field, packet, publish};
use super::{config, myelin, server};
use crate::target;

const WEBSOCKET: &str = "websocket { listen: \"127.0.0.1:-1\", no_tls: true }\n";

#[tokio::test]
async fn the_block_may_replace_the_credentials_of_the_server() {
    let top = "authorization { user: nats, password: secret }";
    for (own, user) in [("", "nats"), ("user: own, password: pw", "own"), ("token: pw", "any")] {
        let server = server(&format!("authorization {{ {own} }}"), top).await;
        let password = if own.is_empty() { "secret" } else { "pw" };
        assert_eq!(Connect::user(user, password).code(&server).await, Some(0));
        assert_eq!(Connect::user(user, "wrong").code(&server).await, Some(5));
        assert_eq!(Connect::clean("").code(&server).await, Some(5));
        assert_eq!(Connect::user("nats", "secret").code(&server).await == Some(0), own.is_empty());
    }
}

#[tokio::test]
async fn a_domain_prefix_does_not_bypass_a_deny_rule_for_a_bucket() {
    let users = "authorization { users: [{user: root, password: p}
        {user: u, password: p, permissions: {publish: {deny: '$KV.b.secret'}}}] }";
    let config = config("", users).replace("store_dir", "domain: hub, store_dir");
    let server = Server::start(&target(), &config).await;
    let mut root = testkit::jetstream::JetStream::user(&server, "root", "p").await;
    root.stream(json!({"name": "KV_b", "subjects": ["$KV.b.>"]})).await;
    let mut device = Connect::user("u", "p").to(&server).await;
    for topic in ["$JS/hub/API/$KV/b/secret", "$KV/b/open"] {
        device.publish(0, topic, "x").await;
    }
    root.until("STREAM.INFO.KV_b", "a key is stored", |info| info["state"]["messages"] != 0).await;
    assert_eq!(root.ok("STREAM.MSG.GET.KV_b", json!({"seq": 1})).await["message"]["subject"], "$KV.b.open");
}

/// The bytes that answer CONNECT over WebSocket, and the connection.
async fn over_websocket(server: &Server, connect: Connect<'_>) -> (Vec<u8>, WebSocket) {
    let upgrade = request("Sec-WebSocket-Protocol: mqtt\r\n").replacen('/', "/mqtt", 1);
    let mut socket = WebSocket::attempt(server.websocket_addr(), &upgrade).await;
    assert_eq!((socket.status(), socket.header("Sec-WebSocket-Protocol")), (Some(101), Some("mqtt")));
    for part in connect.encode().chunks(5) {
        socket.send(&frame(BINARY, part)).await;
    }
    (socket.next().await.unwrap().payload, socket)
}

#[tokio::test]
async fn connection_types_and_accounts_decide_who_connects() {
    let accounts = "accounts {
        A { jetstream: true, users: [
            {user: tcp, password: p, allowed_connection_types: [MQTT]}
            {user: web, password: p, allowed_connection_types: [MQTT_WS]}
            {user: nats, password: p, allowed_connection_types: [STANDARD, WEBSOCKET]} ] }
        PLAIN { users: [{user: plain, password: p}] } }";
    let server = server("no_auth_user: tcp", &format!("{WEBSOCKET}{accounts}")).await;
    for (user, tcp, web) in [("tcp", 0, 5), ("web", 5, 0), ("nats", 5, 5)] {
        assert_eq!(Connect::user(user, "p").code(&server).await, Some(tcp), "{user}");
        assert_eq!(over_websocket(&server, Connect::user(user, "p")).await.0, [0x20, 2, 0, web], "{user}");
    }
    let mut anonymous = Connect::clean("").to(&server).await;
    anonymous.subscribe("a", 0).await;
    let (_, mut socket) = over_websocket(&server, Connect::user("web", "p")).await;
    socket.send(&frame(BINARY, &publish(0, 0, "a", "framed"))).await;
    anonymous.expect(0, "a", "framed").await;
    assert_eq!(Connect::user("plain", "p").code(&server).await, target().is_myelin().then_some(3));
    server.await_log("JetStream not enabled for account").await;
}

#[tokio::test]
async fn a_certificate_names_the_user_and_a_reload_replaces_the_servers() {
    let (authority, next) = (Authority::new("ca"), Authority::new("next"));
    let tls =
        "tls { cert_file: \"%DIR%/m-cert.pem\", key_file: \"%DIR%/m-key.pem\", ca_file: \"%DIR%/ca.pem\"
        verify_and_map: true, timeout: 10 }";
    let builder =
        Builder::new(&target()).file("ca.pem", authority.pem()).identity("m", &authority.server("m"));
    let server =
        builder.config(config(tls, "authorization { users: [{user: \"ann@example.net\"}] }")).start().await;
    let code = async |trusted: &Authority, email: &str| {
        let identity = authority.issue(&Names { common: "x", email: &[email], ..Names::default() });
        let stream = certs::connect(server.mqtt_addr(), trusted, Some(&identity)).await.ok()?;
        Mqtt::over(stream).connect(Connect::clean("")).await
    };
    assert_eq!(code(&authority, "ann@example.net").await, Some(0));
    assert_eq!(code(&authority, "bob@example.net").await, Some(5));
    next.server("m").write(server.dir(), "m");
    server.reload_as_is().await.unwrap();
    assert_eq!(code(&authority, "ann@example.net").await, None);
    assert_eq!(code(&next, "ann@example.net").await, Some(0));
}

#[tokio::test]
async fn a_bearer_jwt_is_the_password_and_stays_secret() {
    let (operator, account) = (Operator::default(), Key::account());
    let limits =
        json!({"nats": {"limits": {"mem_storage": -1, "disk_storage": -1, "streams": -1, "consumer": -1}}});
    let trust = operator.memory_config(&[&operator.account(&account, limits)]);
    let server = server("", &format!("{trust}trace: true")).await;
    let user = account.issue_user(json!({"nats": {"bearer_token": true}}));
    let _client = Connect::user("any", &user.jwt).to(&server).await;
    assert_eq!(Connect::user("any", &account.issue_user(json!({})).jwt).code(&server).await, Some(5));
    let signature = user.jwt.rsplit('.').next().unwrap();
    assert!(!server.get("/connz?auth=1&state=all").await.json().to_string().contains(signature));
    assert!(!server.log().contains(signature));

    let mut client = before_expiry(async |exp| {
        let expiring = account.issue_user(json!({"exp": exp, "nats": {"bearer_token": true}}));
        let mut client = Mqtt::dial(server.mqtt_addr()).await;
        assert_eq!(client.connect(Connect::user("any", &expiring.jwt)).await, Some(0));
        client
    })
    .await;
    client.expect_closed().await;
}

#[tokio::test]
async fn an_auth_callout_sees_the_client_identifier_and_assigns_the_account() {
    let issuer = Key::account();
    let top = format!(
        "accounts {{ AUTH {{ users: [{{user: auth, password: p}}] }}, APP {{ jetstream: true }} }}
        authorization {{ timeout: 30, auth_callout {{ issuer: {}, account: AUTH, auth_users: [auth] }} }}",
        issuer.public()
    );
    let server = server("", &top).await;
    let mut service = Client::user(&server, "auth", "p").await;
    service.subscribe("$SYS.REQ.USER.AUTH", "1").await;
    let token = Key::account().issue_user(json!({})).jwt;
    let answer = async {
        let request = service.message().await;
        let claims = &payload(&request.payload)["nats"];
        let client = &claims["client_info"];
        assert_eq!((&client["type"], &client["mqtt_id"]), (&json!("mqtt"), &json!("sensor")));
        assert_eq!(
            (&claims["connect_opts"]["pass"], &claims["connect_opts"]["jwt"]),
            (&json!(token), &json!(token))
        );
        let user = issuer.issue_user(json!({"sub": claims["user_nkey"], "aud": "APP"})).jwt;
        let response = json!({
            "sub": claims["user_nkey"],
            "aud": claims["server_id"]["id"],
            "nats": {"type": "authorization_response", "jwt": user},
        });
        service.publish(&request.reply.unwrap(), &issuer.issue(response)).await;
    };
    let connect = Connect { id: "sensor", ..Connect::user("ann", &token) };
    let (_client, ()) = tokio::join!(connect.to(&server), answer);
    let connz = server.get_json("/connz?auth=1&mqtt_client=sensor").await;
    assert_eq!(connz["connections"][0]["account"], "APP");
}

fn users(limited: &str) -> String {
    format!(
        "authorization {{ users: [{{user: all, password: p}}, {{user: limited, password: p, {limited} }}] }}"
    )
}

#[tokio::test]
async fn permissions_cover_every_qos_and_retained_messages() {
    let rules = "permissions { publish: \"out.>\", subscribe: { allow: \"in.>\", deny: in.secret } }";
    let server = server("", &users(rules)).await;
    let mut all = Connect::user("all", "p").to(&server).await;
    let will = Some((0, "denied", "will"));
    let mut limited =
        Connect { id: "l", is_persistent: true, will, ..Connect::user("limited", "p") }.to(&server).await;
    all.publish(RETAIN, "in/secret", "x").await;
    assert_eq!(limited.subscribe_all(&[("in/+", 1), ("#", 0), ("in/secret", 1)]).await, [1, 0x80, 0x80]);
    for flags in [0, QOS_1] {
        all.publish(flags, "in/secret", "x").await;
        all.publish(flags, "in/open", "x").await;
        limited.consume(flags, "in/open", "x").await;
    }
    assert_eq!(all.subscribe_all(&[("denied", 1), ("out/a", 1)]).await, [1, 1]);
    for flags in [0, QOS_1, QOS_2, RETAIN] {
        limited.publish(flags, "denied", "x").await;
    }
    limited.publish(QOS_1, "out/a", "x").await;
    all.consume(QOS_1, "out/a", "x").await;
    drop(limited);
    server.await_json("/connz", "the client is gone", |connz| connz["num_connections"] == 1).await;
    all.subscribe("denied", 1).await;
    all.expect_silence().await;
}

#[tokio::test]
async fn internal_subjects_and_line_breaks_are_out_of_reach() {
    let server = server("", "").await;
    let mut client = Connect::clean("c").to(&server).await;
    let filters = [("$MQTT/#", 0), ("$MQTT/msgs/a", 1), ("a\r\nPUB b 0", 0), ("+/msgs/#", 0), ("a", 1)];
    assert_eq!(client.subscribe_all(&filters).await, [0x80, 0x80, 0x80, 0, 1]);
    assert_eq!(client.subscribe_all(&[("#/a", 0), ("*/msgs/>", 0)]).await, [0x80, 0]);
    assert_eq!(client.subscribe_all(&[(">/a", 0)]).await, [if target().is_myelin() { 0 } else { 0x80 }]);
    let mut publisher = Connect::clean("p").to(&server).await;
    if target().is_myelin() {
        publisher.publish(QOS_1, "$MQTT/msgs/a", "forged").await;
        assert_eq!(client.subscribe_all(&[("$JS/#", 0); 100]).await, [0x80; 100]);
        server.await_log("$MQTT and $JS are reserved (99 more filters were refused)").await;
        publisher.publish(0, "$JS/ACK/a", "").await;
        server.await_log("Subject \"$JS.ACK.a\"").await;
    }
    publisher.publish(QOS_1, "a", "x").await;
    client.consume(QOS_1, "a", "x").await;
    client.expect_silence().await;
}

#[tokio::test]
async fn a_reload_narrows_permissions_and_removes_users() {
    let mut server = server("", &users("")).await;
    let mut all = Connect::user("all", "p").to(&server).await;
    let mut limited = Connect::user("limited", "p").to(&server).await;
    assert_eq!(limited.subscribe_all(&[("a", 0), ("b/+", 1)]).await, [0, 1]);
    server.reload(&config("", &users("permissions { subscribe { deny: [a, b.x] } }"))).await.unwrap();
    for topic in ["a", "b/x", "b/y"] {
        all.publish(QOS_1, topic, "").await;
    }
    limited.consume(QOS_1, "b/y", "").await;
    server.reload(&config("", "authorization { users: [{user: all, password: p}] }")).await.unwrap();
    while let Some((first, _)) = limited.next().await {
        assert!(!target().is_myelin(), "{first:#x}");
    }
    all.expect_silence().await;
}

#[tokio::test]
async fn a_session_keeps_its_messages_while_its_filter_is_forbidden() {
    let mut server = myelin("ack_wait: 1h", &users("")).await;
    let connect = Connect { id: "l", is_persistent: true, ..Connect::user("limited", "p") };
    let (mut limited, mut all) = (connect.to(&server).await, Connect::user("all", "p").to(&server).await);
    assert_eq!(limited.subscribe_all(&[("a", 1), ("b", 1)]).await, [1, 1]);
    server.reload(&config("", &users("permissions { subscribe { deny: a } }"))).await.unwrap();
    all.publish(QOS_1, "a", "kept").await;
    all.publish(QOS_1, "b", "").await;
    limited.consume(QOS_1, "b", "").await;
    // A reload that overtakes the PUBACK would make the server repeat that message too.
    limited.expect_silence().await;
    server.reload(&config("", &users(""))).await.unwrap();
    assert_eq!(limited.receive().await.payload, b"kept");
    all.publish(0, "a", "live").await;
    limited.expect(0, "a", "live").await;
}

#[tokio::test]
async fn a_removed_user_leaves_no_will() {
    let mut server = myelin("", &users("")).await;
    let mut all = Connect::user("all", "p").to(&server).await;
    all.subscribe("will", 0).await;
    let connect = Connect { id: "l", will: Some((0, "will", "")), ..Connect::user("limited", "p") };
    let mut limited = connect.to(&server).await;
    server.reload(&config("", "authorization { users: [{user: all, password: p}] }")).await.unwrap();
    limited.expect_closed().await;
    // The session is free only once its previous connection has finished.
    Connect { id: "l", ..Connect::user("all", "p") }.to(&server).await;
    all.expect_silence().await;
}

#[tokio::test]
async fn connection_and_subscription_limits_apply() {
    let accounts =
        "accounts { A { jetstream: true, limits { max_connections: 1 }, users: [{user: a, password: p}] }
        B { jetstream: true, users: [{user: b, password: p}] } }";
    let server = server("", &format!("max_connections: 3, max_subscriptions: 2\n{accounts}")).await;
    let mut first = Connect::user("a", "p").to(&server).await;
    assert_eq!(first.subscribe_all(&[("a", 0), ("b", 0), ("c", 0)]).await, [0, 0, 0x80]);
    assert_ne!(Connect::user("a", "p").code(&server).await, Some(0));
    server.await_json("/connz", "the refused client is gone", |connz| connz["num_connections"] == 1).await;
    let _others = (Connect::user("b", "p").to(&server).await, Connect::user("b", "p").to(&server).await);
    assert_eq!(Connect::user("b", "p").code(&server).await, target().is_myelin().then_some(3));
}

#[tokio::test]
async fn a_rate_limit_delays_messages_without_losing_any() {
    let server = myelin("", &users("rate_limit { messages: 100 }")).await;
    let mut client = Connect::user("limited", "p").to(&server).await;
    client.subscribe("a", 0).await;
    let start = Instant::now();
    client.send((0..200).flat_map(|number| publish(0, 0, "a", number.to_string())).collect::<Vec<_>>()).await;
    for number in 0..200 {
        client.expect(0, "a", &number.to_string()).await;
    }
    assert!(start.elapsed() >= Duration::from_millis(900));
}

#[tokio::test]
async fn monitoring_and_events_name_the_client() {
    let accounts = "accounts { A { jetstream: true, users: [{user: a, password: p}] }
        $SYS { users: [{user: sys, password: p}] } }";
    let server = server("ack_wait: 9s", accounts).await;
    let mut system = Client::user(&server, "sys", "p").await;
    system.subscribe("$SYS.ACCOUNT.A.DISCONNECT", "1").await;
    let mut client = Connect { id: "sensor", ..Connect::user("a", "p") }.to(&server).await;
    client.subscribe("a/+", 0).await;
    client.publish(0, "b", "x").await;
    let is_counted = |connz: &Value| connz["connections"][0]["in_msgs"] == 1;
    let connz = server.await_json("/connz?mqtt_client=sensor&subs=1", "the message counts", is_counted).await;
    let shown = &connz["connections"][0];
    assert_eq!((&connz["num_connections"], &shown["type"]), (&json!(1), &json!("mqtt")));
    assert_eq!((&shown["mqtt_client"], &shown["subscriptions_list"]), (&json!("sensor"), &json!(["a.*"])));
    let varz = server.get_json("/varz").await;
    assert_eq!(varz["mqtt"]["port"], server.mqtt_addr().port());
    assert_eq!(varz["mqtt"]["ack_wait"], 9_000_000_000u64);

    let (id, body) = (varz["server_id"].as_str().unwrap(), json!({"cid": shown["cid"]}).to_string());
    if target().is_myelin() {
        system.subscribe("reply", "2").await;
        system.request(&format!("$SYS.REQ.SERVER.{id}.LDM"), "reply", &body).await;
        system.message().await;
        client.expect_silence().await;
    }
    system.request(&format!("$SYS.REQ.SERVER.{id}.KICK"), "unheard", &body).await;
    client.expect_closed().await;
    let event: Value = serde_json::from_str(&system.message().await.payload).unwrap();
    assert_eq!(
        (&event["client"]["client_type"], &event["client"]["client_id"]),
        (&json!("mqtt"), &json!("sensor"))
    );
}

#[tokio::test]
async fn the_websocket_port_decides_the_login_unless_mqtt_has_credentials_of_its_own() {
    let users = "authorization { users: [{user: all, password: p}
        {user: web, password: p, permissions { subscribe: public }}] }";
    let (token, own) = ("authorization { token: t }", "authorization { token: m }");
    let (anonymous, user) = (Connect::clean(""), Connect::user);
    for (mqtt, websocket, top, admitted, refused) in [
        ("", token, "", user("any", "t"), anonymous),
        ("", "authorization { user: u, password: w }", own, user("u", "w"), user("any", "m")),
        (own, token, "", user("any", "m"), user("any", "t")),
        ("no_auth_user: all", "", users, user("web", "p"), anonymous),
    ] {
        let block = format!("websocket {{ listen: \"127.0.0.1:-1\", no_tls: true, {websocket} }}");
        let server = myelin(mqtt, &format!("{block}\n{top}")).await;
        assert_eq!(over_websocket(&server, admitted).await.0, [0x20, 2, 0, 0], "{mqtt}; {websocket}");
        assert_eq!(over_websocket(&server, refused).await.0, [0x20, 2, 0, 5], "{mqtt}; {websocket}");
        // The MQTT port is not affected.
        let is_open = mqtt != own && top != own;
        assert_eq!(anonymous.code(&server).await, Some(if is_open { 0 } else { 5 }), "{mqtt}; {websocket}");
    }
    let block = WEBSOCKET.replace("no_tls", "no_auth_user: web, no_tls");
    let server = myelin("", &format!("{block}{users}, no_auth_user: all")).await;
    let (_, mut socket) = over_websocket(&server, anonymous).await;
    let filters = [vec![0, 1], field("public"), vec![0], field("private"), vec![0]].concat();
    socket.send(&frame(BINARY, &packet(0x82, &filters))).await;
    assert_eq!(socket.next().await.unwrap().payload, [0x90, 4, 0, 1, 0, 0x80]);
}
