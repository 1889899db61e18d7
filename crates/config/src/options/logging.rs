//! Log destination, level and form.

use crate::declaration::options;
use crate::field::{Field, Report};

/// Form of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// One line of text, as client test suites expect it.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Address of a syslog daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyslogAddress {
    /// UDP `host:port`.
    Udp(String),
    /// TCP `host:port`.
    Tcp(String),
    /// Path of a Unix socket.
    Unix(String),
}

impl SyslogAddress {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let has_port =
            |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        match url.trim_end_matches('/').split_once("://") {
            Some(("udp", address)) if has_port(address) => Ok(Self::Udp(address.into())),
            Some(("tcp", address)) if has_port(address) => Ok(Self::Tcp(address.into())),
            Some(("unix", path)) => Ok(Self::Unix(path.into())),
            _ => Err(format!(
                "invalid syslog URL {url:?}: use udp://host:port, tcp://host:port or unix:///path"
            )),
        }
    }
}

impl std::fmt::Display for SyslogAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Udp(address) => write!(f, "udp://{address}"),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
            Self::Unix(path) => write!(f, "unix://{path}"),
        }
    }
}

options! {
    /// Logging options. `trace` is also set by the options that imply it.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Logging in Top {
        /// Log debug lines.
        key ["debug"], HOT, ["boolean", "false"]
            => debug: bool, read: Field::boolean, reported: "Debug";
        /// Log protocol lines.
        key ["trace"], HOT, ["boolean", "false"]
            => trace: bool, read: Field::boolean, reported: "Trace";
        /// Log protocol lines of the system account too; implies `trace`.
        key ["trace_verbose"], HOT, ["boolean", "false"]
            => trace_verbose: bool, read: Field::boolean, reported: "TraceVerbose";
        /// Log headers and not payloads; implies `trace`.
        key ["trace_headers"], HOT, ["boolean", "false"]
            => trace_headers: bool, read: Field::boolean, reported: "TraceHeaders";
        /// Add timestamps to log lines.
        key ["logtime"], HOT, ["boolean", "true"]
            => logtime: bool = true, read: Field::boolean, reported: "Logtime";
        /// Use UTC in log timestamps.
        key ["logtime_utc"], HOT, ["boolean", "false"]
            => logtime_utc: bool, read: Field::boolean, reported: "LogtimeUTC";
        /// Log file.
        key ["log_file", "logfile"], HOT, ["path", "standard error"]
            => file: Option<String>, read: Field::optional_string, reported: "LogFile";
        /// Size at which the log file is rotated; 0 never.
        key ["log_size_limit", "logfile_size_limit"], RESTART, ["size", "0"]
            => size_limit: u64, read: Field::bytes, reported: "LogSizeLimit";
        /// Log files kept; 0 keeps all.
        key ["log_max_num", "logfile_max_num"], RESTART, ["integer", "0"]
            => max_num: u32, read: Field::nonzero, reported: "LogMaxFiles";
        /// Log format. A Myelin extension.
        key ["log_format"], HOT, ["`text` or `json`", "text"]
            => format: LogFormat, read: log_format, reported: "LogFormat";
        /// Log to the local syslog daemon. `log_file` and `remote_syslog` take precedence.
        optional ["syslog"], HOT, ["boolean", "false"]
            => syslog: bool, read: Field::boolean, reported: "Syslog";
        /// Log to `udp://host:port`, `tcp://host:port` or `unix:///path`. `log_file` takes precedence.
        optional ["remote_syslog"], HOT, ["URL", ""]
            => remote_syslog: Option<SyslogAddress>, read: remote_syslog, reported: "RemoteSyslog";
    }
}

fn log_format(field: &Field<'_>, report: &mut Report) -> Option<LogFormat> {
    match field.text(report)?.to_ascii_lowercase().as_str() {
        "text" => return Some(LogFormat::Text),
        "json" => return Some(LogFormat::Json),
        _ => report.error(&field.value.position, "log_format must be 'text' or 'json'"),
    }
    None
}

fn remote_syslog(field: &Field<'_>, report: &mut Report) -> Option<SyslogAddress> {
    SyslogAddress::parse(field.text(report)?)
        .map_err(|message| report.error(&field.value.position, message))
        .ok()
}
