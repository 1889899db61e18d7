//! Leafnodes over WebSocket and through HTTP proxies.

use std::net::SocketAddr;

use testkit::{Client, Io, Server};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::link::assert_messages_cross;
use super::tls::Files;
use super::{await_leaves, hub, pairs, remote, spoke};
use crate::target;

fn listener(lines: &str) -> String {
    format!("websocket {{\nlisten: \"127.0.0.1:-1\"\nhandshake_timeout: 30s\n{lines}\n}}")
}

async fn assert_works(hub: &Server, spoke: &Server) {
    let (mut one, mut other) = (Client::ready(hub).await, Client::ready(spoke).await);
    assert_messages_cross(&mut one, &mut other).await;
    assert_messages_cross(&mut other, &mut one).await;
}

#[tokio::test]
async fn masking_deflate_and_s2_work_in_each_combination() {
    for (hub_target, spoke_target) in pairs() {
        let hub =
            hub(&hub_target, &listener("no_tls: true\ncompression: true"), "", "compression: s2_fast").await;
        for (lines, compression) in [
            ("compression: off", "off"),
            ("compression: s2_fast", "s2_fast"),
            ("compression: s2_fast\nws_no_masking: true", "s2_fast"),
            ("ws_compression: true", "off"),
            ("ws_compression: true\nws_no_masking: true", "off"),
        ] {
            let spoke =
                spoke(&spoke_target, "", format!("url: \"ws://{}/edge\"\n{lines}", hub.websocket_addr()))
                    .await;
            assert_works(&hub, &spoke).await;
            for server in [&hub, &spoke] {
                let leaf = &await_leaves(server, 1).await[0];
                assert_eq!(
                    (&leaf["websocket"], &leaf["compression"]),
                    (&true.into(), &compression.into()),
                    "{lines}"
                );
            }
            drop(spoke);
            await_leaves(&hub, 0).await;
        }
    }
}

#[tokio::test]
async fn wss_uses_the_connection_type_of_websocket_leafnodes() {
    let files = Files::new();
    let users = "authorization { users: [{user: a}, {user: ws, password: p, allowed_connection_types: [LEAFNODE_WS]}] }";
    for (hub_target, spoke_target) in pairs() {
        let hub = hub(
            &hub_target,
            &format!("{users}\nno_auth_user: a\n{}", listener(&files.block("hub", ""))),
            "",
            "",
        )
        .await;
        spoke(&spoke_target, "", remote(&hub, "ws:p@", "")).await.await_log(super::VIOLATION).await;
        let lines = format!("url: \"wss://ws:p@{}\"\n{}", hub.websocket_addr(), files.block("", ""));
        assert_works(&hub, &spoke(&spoke_target, "", lines).await).await;
    }
}

/// An HTTP proxy that opens tunnels to `hub` for the user `u` with the password `p`.
async fn proxy(hub: SocketAddr, tls: Option<TlsAcceptor>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async move |stream: TcpStream, tls: Option<TlsAcceptor>| {
        let mut stream: Box<dyn Io> = match tls {
            Some(tls) => Box::new(tls.accept(stream).await?),
            None => Box::new(stream),
        };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        if !head.starts_with(&format!("CONNECT {hub} HTTP/1.1\r\n"))
            || !head.contains("Authorization: Basic dTpw\r\n")
        {
            return stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
        }
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(hub).await?).await.map(drop)
    };
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            tokio::spawn(async move { serve(stream, tls).await });
        }
    });
    address
}

#[tokio::test]
async fn a_remote_connects_through_an_http_or_https_proxy() {
    let files = Files::new();
    let hub = hub(&target(), &listener(&files.block("hub", "")), "", "").await;
    let acceptor = files.authority.server("proxy").acceptor();
    let (trust, address) = (files.block("", ""), hub.websocket_addr());
    for (scheme, tls, lines) in [("http", None, ""), ("https", Some(acceptor), trust.as_str())] {
        let proxy = proxy(address, tls).await;
        let remote = |password: &str| {
            format!(
                "url: \"wss://{address}\"\n{trust}\n\
                 proxy {{\nurl: \"{scheme}://{proxy}\"\nusername: u\npassword: {password}\n{lines}\n}}"
            )
        };
        spoke(&target(), "", remote("wrong")).await.await_log("407").await;
        assert_works(&hub, &spoke(&target(), "", remote("p")).await).await;
        await_leaves(&hub, 0).await;
    }
}

#[tokio::test]
async fn websocket_is_no_way_around_a_password_or_certificate() {
    let (files, myelin) = (Files::new(), testkit::Target::myelin());
    let password = listener("no_tls: true\nauthorization { user: u, password: p }");
    for (top, lines, has_login) in [
        (password, String::new(), true),
        (listener("no_tls: true"), files.block("hub", "verify: true"), false),
    ] {
        let hub = hub(&myelin, &top, "", &lines).await;
        let url = |user: &str| format!("url: \"ws://{user}{}\"", hub.websocket_addr());
        spoke(&myelin, "", url("")).await.await_log(super::VIOLATION).await;
        if has_login {
            let _spoke = spoke(&myelin, "", url("u:p@")).await;
            await_leaves(&hub, 1).await;
        }
    }
}
