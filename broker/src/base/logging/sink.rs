//! The log's destination: standard error, a file or a syslog daemon. Writes block.
//!
//! Client test suites wait for some lines, so the text format is nats-server's: `[pid] date time [LVL] message`.

use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use config::options::{LogFormat, Logging, SyslogAddress};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tracing::Level;

use super::syslog::Syslog;
use crate::base::platform::SYSLOG_SOCKET;
use crate::base::{clock, time_zone};

/// Longest name of a rotated file's date part: `2026.12.02.06.59.00.123456789`.
const ROTATED_FORMAT: &str = "%Y.%m.%d.%H.%M.%S%.9f";

/// A log file does not open.
#[derive(Debug, thiserror::Error)]
#[error("error opening {kind} {path:?}: {source}")]
pub struct LogError {
    kind: &'static str,
    path: String,
    source: std::io::Error,
}

/// One event.
#[derive(Debug)]
pub(super) struct Line {
    time: Timestamp,
    pub(super) level: Level,
    pub(super) message: String,
}

impl Line {
    pub(super) fn new(level: Level, message: String) -> Self {
        Self { time: now(), level, message }
    }

    /// The memory that it takes in a queue.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.message.capacity()
    }
}

#[derive(Debug)]
pub(super) struct Sink {
    options: Logging,
    file: Option<LogFile>,
    syslog: Option<Syslog>,
}

#[derive(Debug)]
struct LogFile {
    path: PathBuf,
    file: File,
    size: u64,
}

/// Level as the log shows it.
fn label(level: Level) -> &'static str {
    match level {
        Level::ERROR => "ERR",
        Level::WARN => "WRN",
        Level::INFO => "INF",
        Level::DEBUG => "DBG",
        Level::TRACE => "TRC",
    }
}

impl LogFile {
    fn open(path: &Path) -> Result<Self, LogError> {
        let failed = |source| LogError { kind: "log file", path: path.display().to_string(), source };
        let file = OpenOptions::new().create(true).append(true).open(path).map_err(failed)?;
        let size = file.metadata().map_err(failed)?.len();
        Ok(Self { path: path.to_owned(), file, size })
    }

    /// Moves the full file aside, starts a new one and removes rotated files beyond `max_num`.
    fn rotate(&mut self, max_num: u32) -> std::io::Result<()> {
        let name = format!(
            "{}.{}",
            self.path.display(),
            now().to_zoned_datetime(time_zone::local()).strftime(ROTATED_FORMAT)
        );
        std::fs::rename(&self.path, name)?;
        self.file = OpenOptions::new().create(true).append(true).open(&self.path)?;
        self.size = 0;
        if max_num > 0 {
            remove_oldest(&self.path, max_num as usize)?;
        }
        Ok(())
    }
}

/// Keeps `keep` files in all, the current one included. Rotated names sort by time.
fn remove_oldest(path: &Path, keep: usize) -> std::io::Result<()> {
    let (Some(folder), Some(name)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let prefix = format!("{}.", name.to_string_lossy());
    let mut rotated: Vec<PathBuf> = std::fs::read_dir(folder)?
        .filter_map(Result::ok)
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix))
        .map(|entry| entry.path())
        .collect();
    rotated.sort();
    let excess = (rotated.len() + 1).saturating_sub(keep);
    rotated.iter().take(excess).try_for_each(std::fs::remove_file)
}

impl Sink {
    pub(super) fn open(options: &Logging) -> Result<Self, LogError> {
        let file = options.file.as_deref().map(|path| LogFile::open(Path::new(path))).transpose()?;
        let address = options
            .remote_syslog
            .clone()
            .or_else(|| options.syslog.then(|| SyslogAddress::Unix(SYSLOG_SOCKET.into())));
        let open = |address: SyslogAddress| {
            let path = address.to_string();
            Syslog::open(address).map_err(|source| LogError { kind: "syslog", path, source })
        };
        let syslog = address.filter(|_| file.is_none()).map(open).transpose()?;
        Ok(Self { options: options.clone(), file, syslog })
    }

    /// Opens the file again. Returns the line that reports the result.
    pub(super) fn reopen(&mut self) -> Line {
        match self.file.as_mut().map(|log| LogFile::open(&log.path).map(|new| *log = new)) {
            None => Line::new(Level::INFO, "File log re-open ignored, not a file logger".to_owned()),
            Some(Ok(())) => Line::new(Level::INFO, "File log re-opened".to_owned()),
            Some(Err(error)) => Line::new(Level::ERROR, format!("Failed to re-open file log: {error}")),
        }
    }

    pub(super) fn write(&mut self, line: &Line) -> std::io::Result<()> {
        if let Some(syslog) = &mut self.syslog {
            return syslog.send(line.time, line.level, &line.message);
        }
        let text = self.format(line);
        let Some(log) = &mut self.file else { return std::io::stderr().write_all(&text) };
        let result = log.file.write_all(&text);
        log.size += text.len() as u64;
        if self.options.size_limit > 0 && log.size >= self.options.size_limit {
            // The next line tries again.
            let _ = log.rotate(self.options.max_num);
        }
        result
    }

    fn format(&self, line: &Line) -> Vec<u8> {
        let (pid, level, message) = (std::process::id(), line.level, &line.message);
        let time = self.options.logtime.then(|| {
            let zone = if self.options.logtime_utc { TimeZone::UTC } else { time_zone::local() };
            line.time.to_zoned_datetime(zone).strftime("%Y/%m/%d %H:%M:%S%.6f").to_string()
        });
        match self.options.format {
            LogFormat::Text => {
                let time = time.map(|time| format!("{time} ")).unwrap_or_default();
                format!("[{pid}] {time}[{}] {message}\n", label(level)).into_bytes()
            }
            LogFormat::Json => {
                let mut line = serde_json::json!({ "level": label(level), "pid": pid, "message": message });
                if let (Some(time), Some(fields)) = (time, line.as_object_mut()) {
                    fields.insert("time".into(), time.into());
                }
                format!("{line}\n").into_bytes()
            }
        }
    }
}

fn now() -> Timestamp {
    Timestamp::from_nanosecond(clock::unix_nanos().into()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sink(options: &Logging) -> Sink {
        Sink::open(options).unwrap()
    }

    #[test]
    fn a_text_line_has_the_form_that_tools_parse() {
        let line = sink(&Logging::default()).format(&Line::new(Level::INFO, "Server is ready".into()));
        let line = String::from_utf8(line).unwrap();
        let words: Vec<&str> = line.split(' ').collect();
        assert_eq!(words[0], format!("[{}]", std::process::id()));
        assert_eq!((words[1].len(), words[2].len()), ("2026/12/02".len(), "06:59:00.123456".len()));
        assert_eq!(words[3..].join(" "), "[INF] Server is ready\n");
        let bare = sink(&Logging { logtime: false, ..Logging::default() })
            .format(&Line::new(Level::WARN, "x".into()));
        assert_eq!(String::from_utf8(bare).unwrap(), format!("[{}] [WRN] x\n", std::process::id()));
    }

    #[test]
    fn a_json_line_is_one_object() {
        let line = sink(&Logging { format: LogFormat::Json, ..Logging::default() })
            .format(&Line::new(Level::ERROR, "a \"b\"".into()));
        let value: serde_json::Value = serde_json::from_slice(&line).unwrap();
        assert_eq!((&value["level"], &value["message"]), (&"ERR".into(), &"a \"b\"".into()));
        assert!(value["time"].is_string());
    }

    #[test]
    fn a_full_file_rotates_and_old_ones_go() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("server.log");
        let options = Logging {
            file: Some(path.display().to_string()),
            size_limit: 100,
            max_num: 3,
            ..Logging::default()
        };
        let mut sink = sink(&options);
        for _ in 0..10 {
            sink.write(&Line::new(Level::INFO, "x".repeat(120))).unwrap();
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 3);
        assert_eq!(std::fs::metadata(&path).unwrap().len(), 0);
    }
}
