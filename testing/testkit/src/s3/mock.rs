//! An HTTP server in front of MinIO, for the answers of AWS that MinIO does not give.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Takes the head of a request. Returns a status and a body, or `None` to forward the request.
type Rule = Box<dyn FnMut(&str) -> Option<(u16, String)> + Send>;

/// The running server.
pub struct Mock {
    /// Its URL.
    pub endpoint: String,
    rule: Arc<Mutex<Rule>>,
    _task: JoinSet<()>,
}

impl Mock {
    /// It forwards everything until it has a rule.
    pub async fn start(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let rule: Arc<Mutex<Rule>> = Arc::new(Mutex::new(Box::new(|_| None)));
        let (shared, mut task) = (Arc::clone(&rule), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, upstream, Arc::clone(&shared)));
            }
        });
        Self { endpoint, rule, _task: task }
    }

    /// Replaces the rule.
    pub fn answer(&self, rule: impl FnMut(&str) -> Option<(u16, String)> + Send + 'static) {
        *self.rule.lock() = Box::new(rule);
    }
}

/// An error document that repeats the whole request, as some of AWS's do.
pub fn error(status: u16, code: &str, head: &str) -> Option<(u16, String)> {
    Some((status, format!("<Error><Code>{code}</Code><Message>{head}</Message></Error>")))
}

/// Serves one request.
async fn serve(stream: TcpStream, upstream: SocketAddr, rule: Arc<Mutex<Rule>>) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await?;
    let answer = rule.lock()(&head);
    if let Some((status, body)) = answer {
        let head = format!(
            "HTTP/1.1 {status} X\r\netag: 0\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        return stream.write_all((head + &body).as_bytes()).await;
    }
    let mut upstream = TcpStream::connect(upstream).await?;
    let head = head.replace("\r\n\r\n", "\r\nconnection: close\r\n\r\n");
    upstream.write_all(&[head.as_bytes(), &body].concat()).await?;
    tokio::io::copy(&mut upstream, &mut stream).await.map(drop)
}
