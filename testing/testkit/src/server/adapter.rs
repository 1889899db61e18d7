//! A proxy between clients and a cluster that applies [`translate`](super::translate) to every message.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::translate;

pub(super) struct Adapter {
    /// Where clients connect.
    pub(super) address: SocketAddr,
    accepting: JoinHandle<()>,
}

impl Adapter {
    pub(super) async fn start(server: SocketAddr) -> Self {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let bound = bound.and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (address, listener) = bound.unwrap_or_else(|error| panic!("adapter: {error}"));
        let accepting = tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(client, server));
            }
        });
        Self { address, accepting }
    }
}

impl Drop for Adapter {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn serve(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(forward(from_client, to_server), forward(from_server, to_client)).map(drop)
}

async fn forward(from: ReadHalf<'_>, to: WriteHalf<'_>) -> io::Result<()> {
    let (mut from, mut to) = (BufReader::new(from), BufWriter::new(to));
    loop {
        if from.buffer().is_empty() {
            to.flush().await?;
        }
        let mut line = Vec::new();
        if from.read_until(b'\n', &mut line).await? == 0 {
            return to.shutdown().await;
        }
        let text = String::from_utf8_lossy(&line);
        let Some(head) = Head::parse(&text) else {
            to.write_all(&line).await?;
            continue;
        };
        let mut content = vec![0; head.total + 2];
        from.read_exact(&mut content).await?;
        if let Ok(body) = std::str::from_utf8(&content[head.headers..head.total])
            && body.starts_with('{')
        {
            let body = if head.is_publish {
                Some(translate::request(head.subject, body))
            } else {
                translate::response(body)
            };
            let Some(body) = body else { continue };
            content.splice(head.headers..head.total, body.into_bytes());
            line = format!("{} {}\r\n", head.before_total, content.len() - 2).into_bytes();
        }
        to.write_all(&line).await?;
        to.write_all(&content).await?;
    }
}

/// The protocol line of a message in either direction.
struct Head<'a> {
    is_publish: bool,
    subject: &'a str,
    before_total: &'a str,
    headers: usize,
    total: usize,
}

impl<'a> Head<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (before_total, total) = line.trim_end().rsplit_once(' ')?;
        let mut words = before_total.split_ascii_whitespace();
        let (verb, subject) = (words.next()?, words.next()?);
        let headers = match verb {
            "PUB" | "MSG" => 0,
            "HPUB" | "HMSG" => words.next_back()?.parse().ok()?,
            _ => return None,
        };
        let total = total.parse().ok().filter(|total| *total >= headers)?;
        Some(Self { is_publish: verb.ends_with("PUB"), subject, before_total, headers, total })
    }
}
