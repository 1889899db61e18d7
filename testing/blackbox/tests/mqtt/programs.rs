//! Mosquitto's command-line clients and Eclipse Paho.

use std::net::SocketAddr;
use std::process::Stdio;

use testkit::{PATIENCE, Proxy, Server, Target, within};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::cluster::{self, await_drained, lead_all};
use super::{await_state, myelin, server};

const PYTHON: &str = "python3";
const PAHO_CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/mqtt/paho_client.py");

#[derive(Clone, Copy, PartialEq, Eq)]
enum Library {
    Mosquitto,
    Paho,
    PahoOverWebSocket,
}

impl Library {
    /// If it is not, the test is reported as skipped.
    fn is_installed(self) -> bool {
        let found = match self {
            Self::Mosquitto => std::process::Command::new("mosquitto_pub").arg("--help").output().is_ok(),
            Self::Paho | Self::PahoOverWebSocket => {
                let import = std::process::Command::new(PYTHON).args(["-c", "import paho.mqtt"]).output();
                import.is_ok_and(|output| output.status.success())
            }
        };
        if !found {
            testkit::skip("needs Mosquitto's clients and Paho for Python");
        }
        found
    }

    /// Starts a client with a persistent session. `role` is `pub` or `sub`.
    fn spawn(self, role: &str, address: SocketAddr, topic: &str, qos: u8) -> Child {
        let mut command =
            Command::new(if self == Self::Mosquitto { format!("mosquitto_{role}") } else { PYTHON.into() });
        match self {
            Self::Mosquitto => command.args(["-h", "127.0.0.1", "-c"]).args((role == "pub").then_some("-l")),
            Self::Paho => command.args([PAHO_CLIENT, role]),
            Self::PahoOverWebSocket => command.args([PAHO_CLIENT, role, "--transport", "websockets"]),
        };
        command.args(["-p", &address.port().to_string(), "-i", &format!("{role}-{topic}")]);
        command.args(["-t", topic, "-q", &qos.to_string()]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
    }
}

/// A publisher and a subscriber on one topic.
struct Pair {
    publisher: Child,
    _subscriber: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Pair {
    fn start(library: Library, address: SocketAddr, topic: &str, qos: u8) -> Self {
        let mut subscriber = library.spawn("sub", address, topic, qos);
        let output = BufReader::new(subscriber.stdout.take().unwrap()).lines();
        Self { publisher: library.spawn("pub", address, topic, qos), _subscriber: subscriber, output }
    }

    async fn publish(&mut self, numbers: std::ops::Range<u32>) {
        let lines: String = numbers.map(|number| format!("{number}\n")).collect();
        self.publisher.stdin.as_mut().unwrap().write_all(lines.as_bytes()).await.unwrap();
    }

    async fn receive(&mut self, count: u32) -> Vec<u32> {
        let mut numbers = Vec::new();
        for _ in 0..count {
            let line = within(6 * PATIENCE, "the subscriber prints a message", self.output.next_line()).await;
            numbers.push(line.unwrap().expect("the subscriber runs").parse().unwrap());
        }
        numbers
    }
}

async fn await_consumers(server: &Server, count: u64) {
    await_state(server, "$MQTT_msgs", "consumer_count", count).await;
}

#[tokio::test]
async fn each_library_exchanges_messages() {
    let server = server("", "websocket { listen: \"127.0.0.1:-1\", no_tls: true }").await;
    let mut consumers = 0;
    for (library, qos) in [
        (Library::Mosquitto, 1),
        (Library::Mosquitto, 2),
        (Library::Paho, 1),
        (Library::PahoOverWebSocket, 2),
    ] {
        if library.is_installed() {
            let is_websocket = library == Library::PahoOverWebSocket;
            let address = if is_websocket { server.websocket_addr() } else { server.mqtt_addr() };
            consumers += 1;
            let mut pair = Pair::start(library, address, &format!("t{consumers}"), qos);
            await_consumers(&server, consumers).await;
            pair.publish(0..50).await;
            assert_eq!(pair.receive(50).await, Vec::from_iter(0..50));
        }
    }
}

#[tokio::test]
async fn mosquitto_reads_a_retained_message_with_either_version() {
    if !Library::Mosquitto.is_installed() {
        return;
    }
    let server = myelin("", "").await;
    let run = async |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(["-h", "127.0.0.1", "-p", &server.mqtt_addr().port().to_string(), "-t", "a/b"]);
        let output =
            within(PATIENCE, program, command.args(arguments).kill_on_drop(true).output()).await.unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert_eq!(run("mosquitto_pub", &["-r", "-m", "kept"]).await, "");
    await_state(&server, "$MQTT_rmsgs", "messages", 1).await;
    assert_eq!(run("mosquitto_sub", &["-C", "1"]).await, "kept\n");
    let with_property =
        ["-V", "5", "-q", "1", "-r", "-m", "new", "-D", "publish", "user-property", "site", "berlin"];
    assert_eq!(run("mosquitto_pub", &with_property).await, "");
    assert_eq!(run("mosquitto_sub", &["-V", "5", "-C", "1", "-F", "%p %P"]).await, "new site:berlin\n");
    assert_eq!(run("mosquitto_sub", &["-C", "1"]).await, "new\n");
}

/// Kills the server that holds both connections and leads every stream, while messages are under way.
async fn qos_2_survives_the_loss_of_a_server(library: Library) {
    const COUNT: u32 = 100;
    if !library.is_installed() {
        return;
    }
    let mut cluster = cluster::start(&Target::myelin()).await;
    lead_all(&cluster, 0).await;
    let balancer = Proxy::waiting().await;
    balancer.forward_to(cluster[0].mqtt_addr());
    let mut pair = Pair::start(library, balancer.address(), "t", 2);
    await_consumers(&cluster[0], 1).await;
    pair.publish(0..COUNT / 2).await;
    let mut received = pair.receive(10).await;
    pair.publish(COUNT / 2..COUNT).await;
    received.extend(pair.receive(1).await);
    balancer.forward_to(cluster[1].mqtt_addr());
    cluster[0].kill().await;
    received.extend(pair.receive(COUNT - 11).await);
    received.sort_unstable();
    assert_eq!(received, Vec::from_iter(0..COUNT));
    // A duplicate would arrive before this message.
    await_drained(&cluster, 1).await;
    pair.publish(COUNT..COUNT + 1).await;
    assert_eq!(pair.receive(1).await, [COUNT]);
}

#[tokio::test]
async fn mosquitto_keeps_qos_2_across_the_loss_of_a_server() {
    qos_2_survives_the_loss_of_a_server(Library::Mosquitto).await;
}

#[tokio::test]
async fn paho_keeps_qos_2_across_the_loss_of_a_server() {
    qos_2_survives_the_loss_of_a_server(Library::Paho).await;
}
