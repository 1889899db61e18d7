//! An HTTP proxy on loopback that requires a password, and sends every request to one server on loopback.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct HttpProxy {
    /// The URL, with the password.
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl HttpProxy {
    /// `upstream` is the URL of the server, without a path.
    pub(crate) async fn start(upstream: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            url: format!("http://a:p%40@{}", listener.local_addr().unwrap()),
            requests: Arc::default(),
        };
        let (upstream, requests) =
            (upstream.split_once("//").unwrap().1.to_owned(), Arc::clone(&proxy.requests));
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, upstream.clone(), Arc::clone(&requests)));
            }
        });
        proxy
    }

    /// The request lines and headers so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().clone()
    }
}

async fn forward(
    mut client: TcpStream,
    upstream: String,
    requests: Arc<Mutex<Vec<String>>>,
) -> std::io::Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(client.read_u8().await?.into());
    }
    requests.lock().push(head.clone());
    if !head.contains("Proxy-Authorization: Basic YTpwQA==\r\n") {
        return client.write_all(b"HTTP/1.1 407 -\r\n\r\n").await;
    }
    let mut server = TcpStream::connect(upstream).await?;
    match head.split_once("http://") {
        Some((method, url)) => {
            server.write_all(format!("{method}{}", &url[url.find('/').unwrap()..]).as_bytes()).await?
        }
        None => client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?,
    }
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
