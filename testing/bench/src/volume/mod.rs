//! A model of a cloud volume: ext4 on a loop device on a [`device`], so that the journal and the page cache are real.
//!
//! Each volume has a process of its own, which removes it when its standard input ends, even if the benchmark is killed.

mod device;

use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

/// A network volume has no volatile cache. The dirty pages are about those of a container with 1 GiB of memory.
const DEVICE_SETTINGS: [(&str, &str); 5] = [
    ("queue/max_sectors_kb", "256"),
    ("queue/read_ahead_kb", "128"),
    ("queue/write_cache", "write through"),
    ("bdi/strict_limit", "1"),
    ("bdi/max_bytes", "209715200"),
];
/// The device must not wait for a core behind the servers.
const NICENESS: i32 = -10;

/// A mounted volume. Dropping it removes it.
pub(crate) struct Volume {
    process: Child,
    pub(crate) path: PathBuf,
}

impl Volume {
    pub(crate) fn create(mebibytes: u64) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["volume", "--volume-mib", &mebibytes.to_string()]).process_group(0);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let line = process.stdout.take().and_then(|output| BufReader::new(output).lines().next());
        let path = line.context("--volume-mib needs root, FUSE, losetup, mkfs.ext4 and Linux 6.2")??;
        Ok(Self { process, path: path.into() })
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // Waiting closes its standard input. The process reports its own errors.
        let _ = self.process.wait();
    }
}

/// Mounts a volume, prints its path, and keeps it until the standard input ends.
pub(crate) fn serve(mebibytes: u64) -> Result<()> {
    let scratch = tempfile::Builder::new().prefix("bench-volume-").tempdir()?;
    let (image, path) = (scratch.path().join("device"), scratch.path().join("volume"));
    fs::write(&image, "")?;
    fs::create_dir(&path)?;
    rustix::process::setpriority_process(None, NICENESS).context("cannot raise the priority")?;
    let _session = device::mount(&image, (mebibytes << 20) as usize).context("cannot mount a FUSE file")?;
    let device = LoopDevice::attach(&image)?;
    run("mkfs.ext4 -q -m 0 -E nodiscard,lazy_itable_init=0,lazy_journal_init=0", &[&device.path])?;
    run("mount", &[&device.path, &path])?;
    let served = writeln!(io::stdout(), "{}", path.display())
        .and_then(|()| io::copy(&mut io::stdin(), &mut io::sink()));
    run("umount --lazy", &[&path])?;
    Ok(served.map(drop)?)
}

struct LoopDevice {
    path: PathBuf,
    /// Its earlier settings. The kernel keeps them for the device's next user.
    replaced: Vec<(PathBuf, String)>,
}

impl LoopDevice {
    fn attach(image: &Path) -> Result<Self> {
        let path = run("losetup --find --show --direct-io=on", &[image])?;
        let mut device = Self { path: (&path).into(), replaced: Vec::new() };
        for (name, value) in DEVICE_SETTINGS {
            let file = Path::new(&path.replace("/dev", "/sys/block")).join(name);
            // The limit in bytes is stored as a ratio.
            let saved = if name == "bdi/max_bytes" { file.with_file_name("max_ratio") } else { file.clone() };
            let before =
                fs::read_to_string(&saved).and_then(|before| fs::write(&file, value).map(|()| before));
            device.replaced.push((saved, before.with_context(|| file.display().to_string())?));
        }
        Ok(device)
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        let restored = self.replaced.iter().try_for_each(|(file, value)| Ok(fs::write(file, value)?));
        if let Err(error) = run("losetup --detach", &[&self.path]).and(restored) {
            let _ = writeln!(io::stderr(), "bench: cannot release {}: {error}", self.path.display());
        }
    }
}

/// Runs a command with these paths as its last arguments, and returns its output.
fn run(command: &str, paths: &[&Path]) -> Result<String> {
    let mut words = command.split(' ');
    let output = Command::new(words.next().unwrap_or_default()).args(words).args(paths).output();
    let output = output.with_context(|| format!("cannot run {command}"))?;
    ensure!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
