//! Buffers that are filled right after their allocation.

/// Like `vec![0; length]`, but keeps the allocator's pages. jemalloc zeroes a large allocation by returning its pages to
/// the kernel, and the page faults that follow cost several times as much as filling it.
pub(crate) fn zeroed(length: usize) -> Vec<u8> {
    // The optimiser would turn the two steps back into a zeroed allocation.
    let mut bytes = std::hint::black_box(Vec::with_capacity(length));
    bytes.resize(length, 0);
    bytes
}
