//! A connection to one server for requests.
//!
//! Not a general client on purpose: it connects to exactly the address it was given, never follows addresses that a
//! server advertises, never reconnects, and bounds everything it reads. A hostile server can waste one request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

pub use super::error::Error;
use super::link::{Link, Tls};
use super::login::Login;
use super::multiplexer::Multiplexer;

/// The largest reply. A scale-down lists all streams of a server in one, at about 1.5 kB per stream.
const REPLY_LENGTH_MAX: usize = 32 * 1024 * 1024;

/// The address and login of a server.
#[derive(Clone)]
pub struct Target {
    /// Address of the server.
    pub address: SocketAddr,
    /// The TLS settings.
    pub tls: Option<Tls>,
    /// The login.
    pub login: Login,
    /// The timeout of each step.
    pub timeout: Duration,
}

/// A connection on which one request at a time is sent.
pub struct Connection {
    link: Arc<Multiplexer>,
    timeout: Duration,
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// When the server cannot be reached, is not trusted, or refuses the login.
    pub async fn open(target: &Target, inbox_prefix: &str) -> Result<Self, Error> {
        let addresses = [target.address];
        let link = Link::open(&addresses, target.tls.as_ref(), &target.login, inbox_prefix);
        let link = timeout(target.timeout, link).await.map_err(|_| Error::Timeout(target.timeout))??;
        Ok(Self { link: Multiplexer::start(link, REPLY_LENGTH_MAX, |_| {}), timeout: target.timeout })
    }

    /// The server's id.
    #[must_use]
    pub fn server_id(&self) -> &str {
        &self.link.info.server_id
    }

    /// Sends a request and returns the first reply.
    ///
    /// # Errors
    /// On a timeout or a server error.
    pub async fn request(&mut self, subject: &str, payload: &[u8]) -> Result<Vec<u8>, Error> {
        self.link.request(subject, payload, self.timeout).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::nats::link::read_line;

    /// A mock server for one connection, with a reply for each known line.
    async fn serve(answers: &'static [(&'static str, &'static str)]) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (socket, _) = listener.accept().await.unwrap();
            let mut stream = BufReader::new(socket);
            stream.get_mut().write_all(b"INFO {\"server_id\":\"S1\"}\r\n").await.unwrap();
            let mut inbox = String::new();
            while let Ok(line) = read_line(&mut stream).await {
                if line.starts_with("PUB ") {
                    inbox = line.split(' ').nth(2).unwrap_or_default().to_owned();
                }
                let answer =
                    answers.iter().find(|(start, _)| line.starts_with(start)).map_or("", |(_, text)| text);
                let answer = answer.replace("REPLY", &inbox);
                stream.get_mut().write_all(answer.as_bytes()).await.unwrap();
            }
        });
        address
    }

    fn target(address: SocketAddr) -> Target {
        Target {
            address,
            tls: None,
            login: Login::Password { user: "u".to_owned(), password: "p".to_owned() },
            timeout: Duration::from_secs(120),
        }
    }

    async fn ask(answers: &'static [(&'static str, &'static str)]) -> Result<String, Error> {
        let mut connection = Connection::open(&target(serve(answers).await), "_I").await?;
        assert_eq!(connection.server_id(), "S1");
        let answer = connection.request("a.b", b"hello").await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    #[tokio::test]
    async fn an_answer_is_found_among_keep_alive_and_late_answers() {
        let answers = &[
            ("PING", "PONG\r\n"),
            ("PUB", "PING\r\nINFO {}\r\nMSG other 1 2\r\nxx\r\nHMSG REPLY 1 12 14\r\nNATS/1.0\r\n\r\nok\r\n"),
        ];
        assert_eq!(ask(answers).await.unwrap(), "ok");
    }

    #[tokio::test]
    async fn server_errors_keep_their_text() {
        let answers = &[("PING", "-ERR 'Authorization Violation'\r\n")];
        assert!(
            matches!(ask(answers).await, Err(Error::Unauthorized(text)) if text == "Authorization Violation")
        );
    }

    #[tokio::test]
    async fn no_responders_is_a_distinct_error() {
        let answers = &[("PING", "PONG\r\n"), ("PUB", "HMSG REPLY 1 16 16\r\nNATS/1.0 503\r\n\r\n\r\n")];
        assert!(matches!(ask(answers).await, Err(Error::NoResponders(_))));
    }

    #[tokio::test]
    async fn sizes_above_the_bound_are_refused() {
        let answers = &[("PING", "PONG\r\n"), ("PUB", "MSG REPLY 1 999999999\r\n")];
        assert_eq!(
            ask(answers).await.unwrap_err().public(),
            "not connected: the endpoint does not speak the NATS protocol"
        );
    }

    #[tokio::test]
    async fn the_listing_of_ten_thousand_streams_fits_in_a_reply() {
        let size = 10_000 * 1_500;
        let reply: &str = format!("MSG REPLY 1 {size}\r\n{}\r\n", "x".repeat(size)).leak();
        let address = serve(vec![("PING", "PONG\r\n"), ("PUB", reply)].leak()).await;
        let mut connection = Connection::open(&target(address), "_I").await.unwrap();
        assert_eq!(connection.request("a.b", b"").await.unwrap().len(), size);
    }

    #[tokio::test]
    async fn a_closed_connection_is_not_reported_as_a_foreign_protocol() {
        let error = read_line(&mut BufReader::new(&b""[..])).await.unwrap_err();
        assert_eq!(error.public(), "the server closed the connection");
    }

    #[test]
    fn a_failed_lookup_names_the_host_and_suggests_the_service_name() {
        let text = |host: &str| {
            Error::Resolve { host: host.to_owned(), source: std::io::Error::other("not found") }.public()
        };
        assert!(text("js").ends_with("write js.<namespace>.svc"));
        assert_eq!(text("js.team.svc"), "cannot resolve host `js.team.svc`: not found");
    }
}
