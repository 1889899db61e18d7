//! Invariants of the WebSocket upgrade request, and of the responses that a client reads.

use protocol::websocket::client::{Offer, confirm_tunnel};
use protocol::websocket::upgrade::{Endpoint, REQUEST_BYTES_MAX, Request};

/// An incomplete request is bounded, and a response never carries lines from the request.
pub(crate) fn check(data: &[u8]) {
    let offer =
        Offer { key: *b"the sample nonce", compression: data.len().is_multiple_of(2), no_masking: false };
    if let Ok(framing) = offer.confirm(data) {
        assert!(framing.is_client && !framing.no_masking && (offer.compression || !framing.compression));
        assert!(confirm_tunnel(data).is_err());
    }
    let request = match Request::parse(data) {
        Ok(Some(request)) => request,
        Ok(None) => return assert!(data.len() < REQUEST_BYTES_MAX),
        Err(rejection) => return assert!(rejection.response().starts_with(b"HTTP/1.1 4")),
    };
    let _ = (request.endpoint(), request.host(), request.origin(), request.forwarded_for());
    assert!(request.cookie("jwt").is_none_or(|value| !value.contains([';', '\r', '\n'])));
    match request.accept(true, []) {
        Ok((framing, response)) => {
            let lines = 5 + usize::from(framing.compression) + usize::from(framing.no_masking);
            let lines = lines + usize::from(request.endpoint() == Endpoint::Mqtt);
            assert_eq!(response.iter().filter(|byte| **byte == b'\n').count(), lines);
        }
        Err(rejection) => assert!(!rejection.to_string().contains(['\r', '\n'])),
    }
}
