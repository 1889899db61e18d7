//! A message as the bus passes it on.

/// A message on its way, all slices of the buffer it was read into.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    /// Subject it was published to.
    pub subject: &'a [u8],
    /// Reply subject.
    pub reply: Option<&'a [u8]>,
    /// Length of the header block at the front of `payload`; zero for none.
    pub header_len: usize,
    /// Headers and body.
    pub payload: &'a [u8],
}

impl<'a> Message<'a> {
    /// The header block; empty for none.
    #[inline]
    pub fn headers(&self) -> &'a [u8] {
        &self.payload[..self.header_len]
    }
}
