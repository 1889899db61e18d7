//! Properties of the headers for message tracing and latency sampling, for any header block.

use codec::header;
use routing::random::Random;
use routing::trace::{DESTINATION, DISABLED, HOP, Request, Sampling, may_request};

pub(crate) fn check(block: &[u8]) {
    let request = Request::parse(block);
    if let Some(request) = request {
        assert!(may_request(block, request.destination.is_some()), "the quick test missed a request");
        let (routed, _) = header::trace::set(block, block.len(), HOP, b"1");
        let expected = Request { hop: Some(b"1"), ..request };
        assert_eq!(Request::parse(&routed), Some(expected), "a peer would see another request");
    }
    let payload = [block, b"body"].concat();
    let (disabled, header_len) = header::trace::set(&payload, block.len(), DESTINATION, DISABLED);
    assert_eq!(Request::parse(&disabled[..header_len]), None);
    assert_eq!(&disabled[header_len..], b"body");
    if let Some(copied) = Sampling::Headers.select(block, &mut Random::new(0)) {
        assert!(copied.values().map(Vec::len).sum::<usize>() <= header::trace::fields(block).count());
    }
}
