//! Compresses a document that the server publishes, as the request's `Accept-Encoding` header allows.

use std::io::{self, Write};

use routing::trace::Encoding;

/// Returns the header block and the body.
pub fn encode(json: Vec<u8>, encoding: Option<Encoding>) -> io::Result<(&'static [u8], Vec<u8>)> {
    Ok(match encoding {
        None => (b"", json),
        Some(Encoding::Identity) => (b"NATS/1.0\r\nContent-Encoding: identity\r\n\r\n", json),
        Some(Encoding::Gzip) => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(&json)?;
            (b"NATS/1.0\r\nContent-Encoding: gzip\r\n\r\n", encoder.finish()?)
        }
        Some(Encoding::Snappy) => {
            let mut encoder = snap::write::FrameEncoder::new(Vec::new());
            encoder.write_all(&json)?;
            let body = encoder.into_inner().map_err(|error| error.into_error())?;
            (b"NATS/1.0\r\nContent-Encoding: snappy\r\n\r\n", body)
        }
    })
}
