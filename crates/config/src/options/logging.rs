//! Log destination, level and form.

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

/// Logging options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logging {
    /// `debug`.
    pub debug: bool,
    /// `trace`; implied by `trace_verbose` and `trace_headers`.
    pub trace: bool,
    /// `trace_verbose`: trace the system account too.
    pub trace_verbose: bool,
    /// `trace_headers`: trace the headers of a message and not its payload.
    pub trace_headers: bool,
    /// `logtime`: lines carry a time.
    pub logtime: bool,
    /// `logtime_utc`.
    pub logtime_utc: bool,
    /// `logfile`; `None` is standard error.
    pub file: Option<String>,
    /// `logfile_size_limit` in bytes; 0 never rotates.
    pub size_limit: u64,
    /// `logfile_max_num`: files kept, the open one among them; 0 keeps all.
    pub max_num: u32,
    /// `log_format`. Not an option of the reference server.
    pub format: LogFormat,
    /// `syslog`.
    pub syslog: bool,
    /// `remote_syslog`.
    pub remote_syslog: Option<SyslogAddress>,
}

impl Default for Logging {
    fn default() -> Self {
        Self {
            debug: false,
            trace: false,
            trace_verbose: false,
            trace_headers: false,
            logtime: true,
            logtime_utc: false,
            file: None,
            size_limit: 0,
            max_num: 0,
            syslog: false,
            remote_syslog: None,
            format: LogFormat::Text,
        }
    }
}
