//! NATS JWT claims: decoding, encoding and validation.
