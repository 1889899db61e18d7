//! Invariants of S2 streams, as routes and stream backups use them.

use codec::s2::{Effort, Packer, Unpacker};

/// Most content of one block.
const BLOCK_BYTES_MAX: usize = 4 << 20;

/// Any input is decoded in bounded steps, however it is split, and any content survives every encoder.
pub(crate) fn check(data: &[u8]) {
    assert_eq!(unpack(data, usize::MAX), unpack(data, 7));
    let effort = [Effort::None, Effort::Fast, Effort::Better, Effort::Best][data.len() % 4];
    let (mut packer, mut stream) = (Packer::default(), Vec::new());
    packer.set_effort(effort);
    packer.write(data, &mut stream);
    packer.flush(&mut stream);
    assert_eq!(unpack(&stream, usize::MAX).as_deref(), Some(data));
}

fn unpack(stream: &[u8], read_bytes: usize) -> Option<Vec<u8>> {
    let (mut unpacker, mut content) = (Unpacker::default(), Vec::new());
    for part in stream.chunks(read_bytes) {
        unpacker.push(part);
        loop {
            let before = content.len();
            let step = unpacker.next(&mut content);
            assert!(content.len() - before <= BLOCK_BYTES_MAX);
            if !step.ok()? {
                break;
            }
        }
    }
    Some(content)
}
