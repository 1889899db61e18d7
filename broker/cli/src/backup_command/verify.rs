//! `myelin backup verify`. It continues after a bad object, and reads a segment once however many points use it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use backup::{Archive, Cluster, Error as BackupError, Point, StreamDir};
use futures::lock::Mutex;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::error::Error;
use super::options::Verify;
use super::reader;
use crate::command::output::{Progress, counted, printable, size};
use crate::command::print;
use crate::loader::Loader;

const PARALLEL_STREAMS: usize = 8;
/// Larger points are read one at a time, which bounds memory.
const SMALL_BYTES_MAX: u64 = 1 << 20;

struct Verifier {
    cluster: Cluster,
    streams: usize,
    streams_done: Cell<usize>,
    points: Cell<u64>,
    bytes: Cell<u64>,
    bad_objects: Cell<u64>,
    progress: RefCell<Progress>,
    large: Mutex<()>,
}

pub(super) async fn run(loader: &dyn Loader, options: &Verify) -> Result<(), Error> {
    let (cluster, names) = (reader::open_cluster(loader, &options.source).await?, &options.source.streams);
    let mut lost = Vec::new();
    // Each stream's directory, with its one chosen point or `None` for all.
    let streams: Vec<_> = if options.all_points {
        let dirs = reader::stream_dirs(&cluster, names).await?;
        reader::require_all(names, &dirs)?;
        dirs.into_iter().map(|dir| (dir, None)).collect()
    } else {
        let selection;
        (selection, lost) = reader::select(&cluster, &options.source).await?;
        reader::questions(&selection).for_each(|question| print(&format!("Note: {question}")));
        selection.points.into_iter().map(|(_, _, point)| (point.dir.clone(), Some(point))).collect()
    };
    let verifier = Verifier {
        cluster,
        streams: streams.len(),
        streams_done: Cell::default(),
        points: Cell::default(),
        bytes: Cell::default(),
        bad_objects: Cell::default(),
        progress: RefCell::new(Progress::new()),
        large: Mutex::default(),
    };
    for error in lost {
        verifier.report(error, async || Ok(true)).await?;
    }
    if options.all_points && names.is_empty() {
        verifier.check_cluster().await?;
    }
    let checks = stream::iter(streams).map(|(dir, point)| verifier.check_stream(dir, point));
    checks.buffer_unordered(PARALLEL_STREAMS).try_collect::<()>().await?;
    let (points, streams) =
        (counted(verifier.points.get(), "restore point"), counted(verifier.streams as u64, "stream"));
    print(&format!("Read {points} of {streams}, {}.", size(verifier.bytes.get())));
    if verifier.bad_objects.get() > 0 {
        return Err(Error::Failed(format!("found {}", counted(verifier.bad_objects.get(), "bad object"))));
    }
    print("No object is damaged or missing.");
    Ok(())
}

impl Verifier {
    /// Checks the stream lists and the named backups.
    async fn check_cluster(&self) -> Result<(), BackupError> {
        let (cluster, lists) = (&self.cluster, self.cluster.lists().await?);
        if lists.is_empty() {
            let url = cluster.repository.url(&cluster.id.to_string());
            return Err(BackupError::NotFound(format!(
                "{url} has no backup; check the URL and the cluster id"
            )));
        }
        for list in lists {
            if let Err(error) = cluster.read_list(list).await {
                self.report(error, async || Ok(cluster.lists().await?.contains(&list))).await?;
            }
        }
        for hold in cluster.holds().await? {
            if let Err(error) = cluster.hold_name(&hold).await {
                self.report(error, async || Ok(cluster.holds().await?.contains(&hold))).await?;
            }
        }
        Ok(())
    }

    async fn check_stream(&self, dir: StreamDir, chosen: Option<Point>) -> Result<(), BackupError> {
        let names = match chosen {
            Some(point) => vec![point.name],
            None => self.cluster.repository.list(&dir).await?.points,
        };
        let mut seen = BTreeSet::new();
        for name in names.into_iter().rev() {
            self.check_point(&Point { dir: dir.clone(), name }, &mut seen).await?;
        }
        self.streams_done.update(|done| done + 1);
        Ok(())
    }

    /// `seen` has the URLs of the stream's segments that earlier points have read.
    async fn check_point(&self, point: &Point, seen: &mut BTreeSet<String>) -> Result<(), BackupError> {
        let repository = &self.cluster.repository;
        let is_kept = async || Ok(repository.list(&point.dir).await?.points.contains(&point.name));
        self.points.update(|points| points + 1);
        let mut archive = match Archive::open(repository, point).await {
            Ok(archive) => archive,
            Err(error) => return self.report(error, is_kept).await.map(drop),
        };
        archive.retain_segments(|url| seen.insert(url));
        let is_large = archive.manifest.segment_bytes() > SMALL_BYTES_MAX;
        let _turn = if is_large { Some(self.large.lock().await) } else { None };
        loop {
            let before = archive.bytes_done;
            match reader::next_chunk(&mut archive).await {
                Ok(Some(_)) => self.bytes.update(|bytes| bytes + archive.bytes_done - before),
                Ok(None) => return Ok(()),
                Err(error) => {
                    let object = self.report(error, is_kept).await?;
                    archive.retain_segments(|url| url != object);
                }
            }
            let (done, bytes) = (self.streams_done.get(), size(self.bytes.get()));
            self.progress.borrow_mut().show(format!("Read {done} of {} streams, {bytes}", self.streams));
        }
    }

    /// Prints a bad object and returns its URL. Other errors end the command. `is_kept` tells a lost object from one
    /// that retention has deleted since the listing.
    async fn report(
        &self,
        error: BackupError,
        is_kept: impl AsyncFnOnce() -> Result<bool, BackupError>,
    ) -> Result<String, BackupError> {
        let Some(object) = error.unreadable_object() else { return Err(error) };
        if !matches!(error, BackupError::Missing { .. }) || is_kept().await? {
            print(&printable(&error.to_string()));
            self.bad_objects.update(|count| count + 1);
        }
        Ok(object.to_owned())
    }
}
