//! Sessions against correct and faulty mock servers.

use futures::FutureExt;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;
use crate::nats::link::{LINE_LENGTH_MAX, read_line};
use crate::nats::multiplexer::PENDING_MAX;
use crate::nats::trust;

const PATIENCE: Duration = Duration::from_secs(120);
const SOON: Duration = Duration::from_millis(500);

/// Collects a session's events.
struct Recorder(mpsc::UnboundedSender<String>);

impl Listener for Recorder {
    fn up(&self) {
        let _ = self.0.send("up".to_owned());
    }

    fn changed(&self, stream: &str, consumer: Option<&str>) {
        let _ = self.0.send(format!("changed {stream} {}", consumer.unwrap_or_default()));
    }

    fn counted(&self, stream: &str) {
        let _ = self.0.send(format!("counted {stream}"));
    }
}

fn options(port: u16) -> Options {
    Options {
        addresses: vec![Address::parse(&format!("127.0.0.1:{port}")).unwrap()],
        tls: trust::with_roots(Some(""), None).unwrap(),
        tls_required: false,
        tls_first: false,
        login: Login::Password { user: "u".to_owned(), password: "secret".to_owned() },
        inbox_prefix: "_I".to_owned(),
        connect_timeout: PATIENCE,
    }
}

/// Answers lines: `REPLY` stands for the inbox of the last request.
type Script = &'static [(&'static str, &'static str)];

const LOGIN: (&str, &str) = ("PING", "PONG\r\n");

/// Serves one connection after another, and reports the lines that it receives.
async fn serve(info: &'static str, script: Script) -> (u16, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, lines) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            let (socket, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(socket);
            let _ = stream.get_mut().write_all(info.as_bytes()).await;
            let mut inbox = String::new();
            while let Ok(line) = read_line(&mut stream).await {
                if line.starts_with("PUB ") {
                    inbox = line.split(' ').nth(2).unwrap_or_default().to_owned();
                }
                let _ = sender.send(line.clone());
                let answer =
                    script.iter().find(|(start, _)| line.starts_with(start)).map_or("", |(_, text)| text);
                if answer == "CLOSE" {
                    break;
                }
                let _ = stream.get_mut().write_all(answer.replace("REPLY", &inbox).as_bytes()).await;
            }
        }
    });
    (port, lines)
}

const INFO: &str = "INFO {\"server_id\":\"S\",\"server_name\":\"n1\",\"version\":\"2.12.0\",\"connect_urls\":[\"127.0.0.1:1\"]}\r\n";

fn session(port: u16) -> (Session, mpsc::UnboundedReceiver<String>) {
    let (sender, events) = mpsc::unbounded_channel();
    (Session::new(options(port), Arc::new(Recorder(sender))), events)
}

async fn next(events: &mut mpsc::UnboundedReceiver<String>) -> String {
    timeout(PATIENCE, events.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn answers_find_their_requests_and_advisories_their_listener() {
    let script: Script = &[
        LOGIN,
        (
            "PUB a",
            "MSG $JS.EVENT.ADVISORY.STREAM.DELETED.S1 4 2\r\n{}\r\nMSG $JS.EVENT.ADVISORY.CONSUMER.CREATED.S1.C1 5 2\r\n{}\r\n\
             MSG $JS.EVENT.ADVISORY.CONSUMER.UPDATED.S2.C2 6 2\r\n{}\r\nMSG $JS.EVENT.ADVISORY.CONSUMER.DELETED.S3.C3 7 2\r\n{}\r\n\
             PING\r\nINFO {}\r\n-ERR 'Permissions Violation for Subscription to \"x\"'\r\n\
             MSG _I.0.99 1 4\r\nlate\r\nHMSG REPLY 1 12 14\r\nNATS/1.0\r\n\r\nok\r\n",
        ),
        ("PUB b", "HMSG REPLY 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n"),
        ("PUB c", "-ERR 'Permissions Violation for Publish to \"c\"'\r\n"),
    ];
    let (port, _lines) = serve(INFO, script).await;
    let (session, mut events) = session(port);
    assert_eq!(session.request("a", b"x", PATIENCE).await.unwrap(), b"ok");
    for expected in
        ["up", "changed S1 ", "changed S1 C1", "counted S1", "changed S2 C2", "changed S3 C3", "counted S3"]
    {
        assert_eq!(next(&mut events).await, expected);
    }
    assert!(
        matches!(session.request("b", b"", PATIENCE).await, Err(Error::NoResponders(subject)) if subject == "b")
    );
    assert!(matches!(session.request("c", b"", PATIENCE).await, Err(Error::Denied(_))));
    assert!(matches!(session.request("d", b"", SOON).await, Err(Error::Timeout(_))));
    assert_eq!(session.server().await.unwrap().name, "n1");
    assert_eq!(session.server().await.unwrap().version, "2.12.0");
}

#[tokio::test]
async fn a_session_reconnects_by_itself() {
    let script: Script = &[LOGIN, ("PUB a", "CLOSE"), ("PUB b", "MSG REPLY 1 2\r\nok\r\n")];
    let (port, _lines) = serve(INFO, script).await;
    let (session, mut events) = session(port);
    assert!(session.request("a", b"", PATIENCE).await.is_err());
    assert_eq!(next(&mut events).await, "up");
    // It reconnects without a request.
    assert_eq!(next(&mut events).await, "up");
    assert_eq!(session.request("b", b"", PATIENCE).await.unwrap(), b"ok");
}

#[tokio::test]
async fn reconnects_back_off_and_succeed_when_the_server_returns() {
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = reserved.local_addr().unwrap().port();
    let (session, mut events) = session(port);
    assert!(session.request("a", b"", SOON).await.is_err());
    // A request fails at its first poll during the backoff, which is extended so that no stall can outlast it.
    let set_backoff = |end| session.inner.link.try_lock().unwrap().not_before.replace(end).unwrap();
    let end = set_backoff(Instant::now() + PATIENCE);
    let result = tokio::task::unconstrained(session.request("a", b"", SOON)).now_or_never();
    assert!(matches!(result, Some(Err(Error::Unreachable(_)))), "{result:?}");
    set_backoff(end);
    let listener = reserved.listen(8).unwrap();
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(socket);
        stream.get_mut().write_all(INFO.as_bytes()).await.unwrap();
        while let Ok(line) = read_line(&mut stream).await {
            if line == "PING" {
                stream.get_mut().write_all(b"PONG\r\n").await.unwrap();
            }
        }
    });
    assert_eq!(next(&mut events).await, "up");
}

#[tokio::test]
async fn no_login_is_sent_in_clear_text_if_tls_is_required() {
    let (port, mut lines) = serve(INFO, &[LOGIN]).await;
    let (sender, _told) = mpsc::unbounded_channel();
    let session = Session::new(Options { tls_required: true, ..options(port) }, Arc::new(Recorder(sender)));
    let error = session.request("a", b"", PATIENCE).await.unwrap_err();
    assert!(matches!(error, Error::Plain), "{error}");
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(lines.try_recv().is_err(), "something was said");
}

#[tokio::test]
async fn a_foreign_protocol_costs_one_attempt_and_is_not_quoted() {
    for greeting in ["HTTP/1.1 200 OK secret-banner\r\n", "INFO secret-banner\r\n", "\r\n"] {
        let (port, _lines) = serve(greeting, &[]).await;
        let (session, _told) = session(port);
        let error = session.request("a", b"", SOON).await.unwrap_err().public();
        assert!(!error.contains("secret-banner"), "{error}");
    }
}

#[tokio::test]
async fn sizes_above_the_bound_and_lines_without_end_break_the_connection() {
    for answer in [
        "MSG REPLY 1 99999999\r\n",
        "HMSG REPLY 1 20 10\r\n",
        "MSG REPLY\r\n",
        "MSG REPLY 1 -1\r\n",
        "NONSENSE\r\n",
    ] {
        let script: Script = Box::leak(Box::new([LOGIN, ("PUB", answer)]));
        let (port, _lines) = serve(INFO, script).await;
        let (session, _told) = session(port);
        let error = session.request("a", b"", PATIENCE).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable(_)), "{answer}: {error}");
    }
}

#[tokio::test]
async fn a_message_is_taken_up_to_its_bound_and_not_one_byte_larger() {
    for (size, taken) in [(MESSAGE_LENGTH_MAX, true), (MESSAGE_LENGTH_MAX + 1, false)] {
        let answer = format!("MSG REPLY 1 {size}\r\n{}\r\n", "x".repeat(size));
        let script: Script = Box::leak(Box::new([LOGIN, ("PUB", &*Box::leak(answer.into_boxed_str()))]));
        let (port, _lines) = serve(INFO, script).await;
        let (session, _told) = session(port);
        match session.request("a", b"", PATIENCE).await {
            Ok(payload) => assert!(taken && payload.len() == size, "{size}"),
            Err(error) => assert!(!taken && matches!(error, Error::Unreachable(_)), "{size}: {error}"),
        }
    }
}

#[tokio::test]
async fn a_line_is_taken_up_to_its_bound_and_not_one_byte_longer() {
    for (more, taken) in [(0, true), (1, false)] {
        let rest = usize::try_from(LINE_LENGTH_MAX).unwrap() - "INFO {\"nonce\":\"\"}\r\n".len() + more;
        let info = format!("INFO {{\"nonce\":\"{}\"}}\r\n", "x".repeat(rest));
        let (port, _lines) = serve(Box::leak(info.into_boxed_str()), &[LOGIN]).await;
        let (session, _told) = session(port);
        assert_eq!(session.server().await.is_ok(), taken, "{more} more");
    }
}

#[tokio::test]
async fn requests_have_a_bound() {
    let (port, _lines) = serve(INFO, &[LOGIN]).await;
    let (session, _told) = session(port);
    session.server().await.unwrap();
    // Without the runtime's budget, one poll takes a request as far as its slot.
    let request = || Box::pin(tokio::task::unconstrained(session.request("a", b"", PATIENCE)));
    let mut waiting: Vec<_> = (0..PENDING_MAX).map(|_| request()).collect();
    assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
    assert!(matches!(request().await, Err(Error::Busy)));
    drop(waiting);
    // Cancelled requests free their slots.
    assert!(matches!(session.request("a", b"", SOON).await, Err(Error::Timeout(_))));
}

#[test]
fn attempts_to_connect_become_rarer_up_to_a_bound() {
    assert_eq!(
        [0, 1, 2, 3, 4, u32::MAX].map(|failures| BACKOFF.after(failures).as_secs()),
        [1, 1, 2, 4, 5, 5]
    );
}
