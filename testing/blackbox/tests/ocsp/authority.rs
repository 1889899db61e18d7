//! A CA and its OCSP responder, both run by the `openssl` program.
//!
//! `openssl ocsp -port` listens on all interfaces, so a small HTTP server on loopback passes it the requests.

use std::io;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The extension that names this CA's responder.
pub(crate) const RESPONDER: &str = "authorityInfoAccess=OCSP;URI:%URL%\n";
pub(crate) const MUST_STAPLE: &str = "tlsfeature=status_request\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Service {
    #[default]
    Up,
    GetOnly,
    Down,
    Hanging,
}

/// The responder's behaviour, which a test may change at any time.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) service: Service,
    /// Seconds from now to `nextUpdate`, instead of an hour.
    pub(crate) lifetime: Option<i64>,
    /// Seconds by which the responder's clock is ahead. It applies only with a `lifetime`.
    pub(crate) ahead: i64,
    /// Signs instead of the CA.
    pub(crate) signer: Option<&'static str>,
    pub(crate) revoked: Vec<&'static str>,
    pub(crate) unknown: Vec<&'static str>,
    pub(crate) received: usize,
    pub(crate) answered: usize,
    /// Names in the order of their serial numbers, from 16.
    issued: Vec<&'static str>,
}

#[derive(Clone)]
pub(crate) struct Authority {
    pub(crate) url: String,
    dir: Arc<TempDir>,
    state: Arc<Mutex<State>>,
}

impl Authority {
    /// A root CA. Its certificate and key are named `ca`.
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let authority = Self { url, dir: Arc::new(TempDir::new().unwrap()), state: Arc::default() };
        authority.openssl("req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -subj /CN=ca -addext basicConstraints=critical,CA:TRUE -config /dev/null");
        let responder = authority.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(responder.clone().serve(stream));
            }
        });
        authority
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Issues a certificate for 127.0.0.1 with more extensions.
    pub(crate) fn issue(&self, name: &'static str, extensions: &[&str]) {
        self.issue_by("ca", name, extensions);
    }

    /// `<name>.pem` holds the certificate, followed by its issuer unless that is the root.
    pub(crate) fn issue_by(&self, issuer: &str, name: &'static str, extensions: &[&str]) {
        self.state().issued.push(name);
        let serial = self.state().issued.len() + 15;
        let extensions = extensions.concat().replace("%URL%", &self.url);
        self.write(
            "extensions",
            format!("subjectAltName=IP:127.0.0.1,DNS:localhost\n{extensions}").as_bytes(),
        );
        self.openssl(&format!(
            "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -subj /CN={name} \
             -config /dev/null -out request.pem"
        ));
        let mut chain = self.openssl(&format!(
            "x509 -req -in request.pem -CA {issuer}.pem -CAkey {issuer}.key -set_serial {serial} -extfile extensions"
        ));
        if issuer != "ca" {
            chain.extend(std::fs::read(self.dir().join(format!("{issuer}.pem"))).unwrap());
        }
        self.write(&format!("{name}.pem"), &chain);
    }

    /// The options of a `tls` block that presents this certificate and trusts the root.
    pub(crate) fn files(&self, name: &str) -> String {
        let dir = self.dir().display();
        format!(
            "cert_file: \"{dir}/{name}.pem\", key_file: \"{dir}/{name}.key\", ca_file: \"{dir}/ca.pem\", timeout: 15"
        )
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.dir().join(name), bytes).unwrap();
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let output =
            Command::new("openssl").args(arguments.split_whitespace()).current_dir(self.dir()).output();
        let output = output.expect("the OCSP tests need the openssl program");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    async fn serve(self, mut stream: TcpStream) -> io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await?.into());
        }
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
        let mut request = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut request).await?;
        let path = head.strip_prefix("GET /").and_then(|rest| rest.split(' ').next());
        if let Some(path) = path {
            request =
                STANDARD.decode(percent_encoding::percent_decode_str(path).collect::<Vec<_>>()).unwrap();
        }
        self.state().received += 1;
        let service = self.state().service;
        let (status, body) = match service {
            Service::Hanging => return std::future::pending().await,
            Service::Down => (503, Vec::new()),
            Service::GetOnly if path.is_none() => (405, Vec::new()),
            Service::Up | Service::GetOnly => (200, self.respond(&request)),
        };
        let head =
            format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), &body].concat()).await
    }

    fn respond(&self, request: &[u8]) -> Vec<u8> {
        let mut state = self.state();
        state.answered += 1;
        let known = state.issued.iter().zip(16..).filter(|(name, _)| !state.unknown.contains(name));
        let rows = known.map(|(name, serial)| {
            let (status, since) =
                if state.revoked.contains(name) { ("R", "200101000000Z") } else { ("V", "") };
            format!("{status}\t491231000000Z\t{since}\t{serial:X}\tunknown\t/CN={name}\n")
        });
        self.write("index", rows.collect::<String>().as_bytes());
        self.write("request.der", request);
        let (signer, flag) = state.signer.map_or(("ca", "-resp_no_certs"), |signer| (signer, ""));
        let response = self.openssl(&format!(
            "ocsp -index index -CA ca.pem -rsigner {signer}.pem -rkey {signer}.key {flag} -nmin 60 -noverify \
             -reqin request.der -respout -"
        ));
        match state.lifetime {
            Some(seconds) => self.with_times(response, state.ahead, seconds),
            None => response,
        }
    }

    /// Changes `thisUpdate` and `nextUpdate` and signs again, because `openssl ocsp` counts in minutes. The offsets are those of a
    /// response with a 2048-bit RSA signature and no certificates.
    fn with_times(&self, mut response: Vec<u8>, ahead: i64, lifetime: i64) -> Vec<u8> {
        let start = response.windows(4).position(|bytes| bytes == b"\xa0\x11\x18\x0f").unwrap() + 4;
        for (start, seconds) in [(start - 19, ahead), (start, ahead + lifetime)] {
            let time =
                (Timestamp::now() + SignedDuration::from_secs(seconds)).strftime("%Y%m%d%H%M%SZ").to_string();
            response[start..start + 15].copy_from_slice(time.as_bytes());
        }
        response.truncate(response.len() - 256);
        self.write("signed.der", &response[34..response.len() - 20]);
        response.extend(self.openssl("dgst -sha256 -sign ca.key signed.der"));
        response
    }
}
