//! Refuses a peer with a TLS alert after the handshake.
//!
//! rustls verifies certificates synchronously, so a check that needs the network runs after the handshake, when
//! rustls offers no alert but `close_notify`. Without an alert, a client cannot tell a refused certificate from a lost
//! connection. The alert is therefore encrypted here, as the last record of the connection.

use std::time::Duration;

use rustls::crypto::cipher::OutboundPlainMessage;
use rustls::{
    AlertDescription, ConnectionTrafficSecrets as Secrets, ContentType, ProtocolVersion, ServerConnection,
    SupportedCipherSuite,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_rustls::server::TlsStream;

use crate::transport::stream::Socket;

/// The level of an alert that ends the connection (RFC 5246, section 7.2).
const FATAL: u8 = 2;
/// Closing a socket with unread input resets it, and the peer could then miss the alert. This much is read first.
const DISCARD_BYTES_MAX: u64 = 64 * 1024;
const DISCARD_TIME_MAX: Duration = Duration::from_secs(1);

/// Sends `bad_certificate` and closes the connection, whose configuration must enable secret extraction.
pub(super) async fn refuse_certificate(stream: TlsStream<Socket>) {
    let (mut socket, connection) = stream.into_inner();
    let Some(record) = encrypt(connection, AlertDescription::BadCertificate) else { return };
    let close = async {
        Socket::write_all(&socket, &record).await?;
        socket.shutdown().await?;
        tokio::io::copy(&mut socket.take(DISCARD_BYTES_MAX), &mut tokio::io::sink()).await
    };
    // The peer is refused whether or not it learns why.
    let _ = tokio::time::timeout(DISCARD_TIME_MAX, close).await;
}

fn encrypt(connection: ServerConnection, alert: AlertDescription) -> Option<Vec<u8>> {
    let suite = connection.negotiated_cipher_suite()?;
    let (sequence, secrets) = connection.dangerous_extract_secrets().ok()?.tx;
    let (Secrets::Aes128Gcm { key, iv }
    | Secrets::Aes256Gcm { key, iv }
    | Secrets::Chacha20Poly1305 { key, iv }) = secrets
    else {
        return None;
    };
    let mut encrypter = match suite {
        SupportedCipherSuite::Tls13(suite) => suite.aead_alg.encrypter(key, iv),
        SupportedCipherSuite::Tls12(suite) => {
            let (fixed, explicit) = iv.as_ref().split_at(suite.aead_alg.key_block_shape().fixed_iv_len);
            suite.aead_alg.encrypter(key, fixed, explicit)
        }
    };
    let payload = [FATAL, alert.into()];
    // TLS 1.3 records carry the version of TLS 1.2 too.
    let (typ, version) = (ContentType::Alert, ProtocolVersion::TLSv1_2);
    let message = OutboundPlainMessage { typ, version, payload: payload[..].into() };
    Some(encrypter.encrypt(message, sequence).ok()?.encode())
}
