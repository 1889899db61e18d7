//! One S3 request with an AWS Signature Version 4. It shares no code with the broker's client.

use std::io;
use std::net::SocketAddr;

use ring::hmac;
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY};

const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";

/// Returns the body of a successful response. `query` must be sorted by name.
pub(super) async fn send(
    address: SocketAddr,
    method: &str,
    key: &str,
    query: &[(&str, &str)],
    body: &[u8],
) -> io::Result<Vec<u8>> {
    let path = format!("/{BUCKET}/{}", encode(key).replace("%2F", "/"));
    let query: Vec<_> = query.iter().map(|(name, value)| format!("{name}={}", encode(value))).collect();
    let (query, digest) = (query.join("&"), hex(&Sha256::digest(body)));
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let headers = format!("host:{address}\nx-amz-content-sha256:{digest}\nx-amz-date:{time}\n");
    let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{SIGNED_HEADERS}\n{digest}");
    // HTTP/1.0, so that the answer is never chunked and ends with the connection.
    let head = format!(
        "{method} {path}?{query} HTTP/1.0\n{headers}authorization:{}\ncontent-length:{}\n\n",
        authorization(&time, &canonical),
        body.len()
    );
    let (mut stream, mut answer) = (TcpStream::connect(address).await?, Vec::new());
    stream.write_all(&[head.replace('\n', "\r\n").as_bytes(), body].concat()).await?;
    stream.read_to_end(&mut answer).await?;
    match answer.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
        Some(end) if answer.starts_with(b"HTTP/1.0 2") => Ok(answer.split_off(end + 4)),
        _ => Err(io::Error::other(String::from_utf8_lossy(&answer))),
    }
}

fn authorization(time: &str, canonical: &str) -> String {
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(&Sha256::digest(canonical)));
    let sign = |key: Vec<u8>, part: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec()
    };
    let signature = scope.split('/').chain([&*text]).fold(format!("AWS4{SECRET_ACCESS_KEY}").into(), sign);
    format!(
        "AWS4-HMAC-SHA256 Credential={ACCESS_KEY_ID}/{scope},SignedHeaders={SIGNED_HEADERS},Signature={}",
        hex(&signature)
    )
}

fn encode(text: &str) -> String {
    let byte = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
