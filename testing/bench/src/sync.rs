//! What the disk can do at best: the cost of one `fdatasync`, bytes per second that are synced, and requests that wait for a sync each.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::measure::{Measure, Unit, percentile};

/// A file of this size is written beforehand, so that a sync has no new blocks to note, as in a log that is reused.
const FILE_BYTES: usize = 64 * 1024 * 1024;
/// About what a message of 128 bytes takes in the log.
const REQUEST_BYTES: usize = 256;
/// The least that a disk writes, and a batch of a busy log.
const SIZES: [(usize, [&str; 3]); 2] = [
    (4096, ["4 KiB: rate", "4 KiB: sync p50", "4 KiB: sync p99"]),
    (1024 * 1024, ["1 MiB: bytes per second", "1 MiB: sync p50", "1 MiB: sync p99"]),
];

/// Writes and syncs in a directory, each size for the given time.
pub(crate) fn run(directory: &Path, duration: Duration) -> Result<Vec<Measure>> {
    let mut file = tempfile::tempfile_in(directory).with_context(|| directory.display().to_string())?;
    // Page by page: the system caches a file in pieces as large as they were written, and a small write should concern one page.
    for _ in 0..FILE_BYTES / 4096 {
        file.write_all(&[0; 4096])?;
    }
    file.sync_all()?;
    let mut measures = Vec::new();
    for (size, [rate, middle, late]) in SIZES {
        let mut samples = Vec::new();
        let started = Instant::now();
        while started.elapsed() < duration {
            samples.push(once(&mut file, size, samples.len())?);
        }
        let per_second = samples.len() as f64 / started.elapsed().as_secs_f64();
        let (unit, value) =
            if size > 4096 { (Unit::Bytes, per_second * size as f64) } else { (Unit::PerSecond, per_second) };
        measures.push(Measure { name: rate, unit, value });
        samples.sort_unstable();
        for (name, share) in [(middle, 0.50), (late, 0.99)] {
            let value = percentile(&samples, share).context("nothing was synced")? as f64;
            measures.push(Measure { name, unit: Unit::Nanoseconds, value });
        }
    }
    measures.push(bare_server(&file, duration)?);
    Ok(measures)
}

/// Requests a second, one in flight, to a thread that only reads from its socket, writes, syncs and answers: the least work that a server which syncs can do.
fn bare_server(file: &File, duration: Duration) -> Result<Measure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    thread::scope(move |scope| {
        let serving = scope.spawn(move || serve(server, file));
        let (started, mut request, mut count) = (Instant::now(), [1; REQUEST_BYTES], 0);
        while started.elapsed() < duration
            && client.write_all(&request).is_ok()
            && client.read_exact(&mut request).is_ok()
        {
            count += 1;
        }
        let value = f64::from(count) / started.elapsed().as_secs_f64();
        drop(client);
        serving.join().ok().context("the bare server ended in a panic")??;
        Ok(Measure { name: "bare server: rate", unit: Unit::PerSecond, value })
    })
}

/// Until the client goes.
fn serve(mut client: TcpStream, file: &File) -> Result<()> {
    let (mut request, mut offset) = ([0; REQUEST_BYTES], 0);
    while client.read_exact(&mut request).is_ok() {
        file.write_all_at(&request, offset as u64)?;
        file.sync_data()?;
        client.write_all(&request)?;
        offset = (offset + REQUEST_BYTES) % FILE_BYTES;
    }
    Ok(())
}

/// Writes at the next place, round and round, and syncs; nanoseconds of both.
fn once(file: &mut File, size: usize, number: usize) -> Result<u64> {
    let bytes = vec![number as u8; size];
    file.seek(SeekFrom::Start((number * size % FILE_BYTES) as u64))?;
    let started = Instant::now();
    file.write_all(&bytes)?;
    file.sync_data()?;
    Ok(u64::try_from(started.elapsed().as_nanos())?)
}
