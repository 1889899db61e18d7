//! A small volume for tests of a full disk: a tmpfs in a private mount namespace.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a failure here fails the test")]

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

const INODES: u32 = 20_000;

/// The volume. It lives as long as a helper process, which ends when its standard input closes.
pub struct Volume {
    holder: Child,
    path: PathBuf,
    _mount_point: TempDir,
}

impl Volume {
    /// Mounts a volume. Where that is not permitted, reports the test as skipped and returns `None`.
    pub fn mount(mebibytes: u64) -> Option<Self> {
        let mount_point = tempfile::tempdir().unwrap();
        let mut holder = Command::new("unshare")
            .arg(if rustix::process::geteuid().is_root() { "-m" } else { "-rm" })
            .args([
                "sh",
                "-c",
                &format!(
                    "mount -t tmpfs -o size={mebibytes}m,nr_inodes={INODES} tmpfs \"$0\" && echo && \
                     while read size; do mount -o remount,size=$size \"$0\" && echo || exit; done"
                ),
            ])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare from util-linux is installed");
        let is_mounted = holder.stdout.as_mut().unwrap().read_exact(&mut [0]).is_ok();
        let path = format!("/proc/{}/root{}", holder.id(), mount_point.path().display()).into();
        if !is_mounted {
            crate::skip("cannot mount a tmpfs");
        }
        let volume = Self { holder, path, _mount_point: mount_point };
        is_mounted.then_some(volume)
    }

    /// Its root directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Changes its size while it is mounted.
    pub fn resize(&mut self, mebibytes: u64) {
        writeln!(self.holder.stdin.as_mut().unwrap(), "{mebibytes}m").unwrap();
        self.holder.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("the tmpfs can be remounted");
    }

    /// Takes all free space, as another program on the volume might.
    pub fn fill(&self) {
        let mut file = File::options().append(true).create(true).open(self.path.join("filler")).unwrap();
        let error = std::io::copy(&mut std::io::repeat(1), &mut file).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StorageFull);
    }

    /// Takes all free inodes.
    pub fn fill_inodes(&self) {
        let create = |number| File::create(self.path.join(format!("filler-{number}"))).err();
        assert_eq!((0..INODES).find_map(create).map(|error| error.kind()), Some(ErrorKind::StorageFull));
    }

    /// Frees the space that [`Self::fill`] took.
    pub fn unfill(&self) {
        fs::remove_file(self.path.join("filler")).unwrap();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Waiting closes its standard input first.
        let _ = self.holder.wait();
    }
}
