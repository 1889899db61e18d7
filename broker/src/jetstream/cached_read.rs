//! Tells the store which of its reads need the device, also on a file system without `RWF_NOWAIT`, such as overlayfs.
//!
//! There it reads the data, and reports a slow read as one that would block. The shard has then waited once, but lets its
//! other streams run before it waits much more.

use std::io::{self, ErrorKind};
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use crate::base::platform::read_cached;

/// A read from the page cache takes less than this, plus a nanosecond per byte.
const CACHED_TIME: Duration = Duration::from_micros(250);

pub(super) fn read(file: BorrowedFd<'_>, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    match read_cached(file, buffer, offset) {
        Err(error) if error.kind() == ErrorKind::Unsupported => judge_by_time(buffer, |buffer| {
            let began = Instant::now();
            Ok((rustix::io::pread(file, buffer, offset)?, began.elapsed()))
        }),
        result => result,
    }
}

fn judge_by_time(
    buffer: &mut [u8],
    mut read: impl FnMut(&mut [u8]) -> io::Result<(usize, Duration)>,
) -> io::Result<usize> {
    let (count, time) = read(buffer)?;
    // If the next read is slow too, the file system has no cache, and trying again would only add load.
    if time > CACHED_TIME + Duration::from_nanos(count as u64) && read(&mut [0])?.1 < CACHED_TIME {
        return Err(ErrorKind::WouldBlock.into());
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_read_that_fills_a_cache_would_block() {
        for (micros, expected) in
            [([5, 5], Ok(9)), ([900, 5], Err(ErrorKind::WouldBlock)), ([900, 900], Ok(9))]
        {
            let mut times = micros.into_iter().map(Duration::from_micros);
            let result = judge_by_time(&mut [0; 9], |buffer| Ok((buffer.len(), times.next().unwrap())));
            assert_eq!(result.map_err(|error| error.kind()), expected);
        }
        assert_eq!(io::Error::from(rustix::io::Errno::OPNOTSUPP).kind(), ErrorKind::Unsupported);
    }
}
