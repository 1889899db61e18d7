//! Object names. Times are Unix nanoseconds. Names that do not parse belong to someone else and are left alone.

use std::fmt::{self, Write as _};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use store::Timestamp;
use twox_hash::XxHash3_64;

/// Bytes of an account or stream name that a directory shows. Servers that store objects as files allow 255 in all.
const SHOWN_BYTES_MAX: usize = 80;

/// Identifies a cluster or a standalone server under a backup URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        let id = u64::from_str_radix(text, 16).ok().filter(|_| is_hex);
        id.map(Self).ok_or_else(|| format!("cluster id {text:?} is not 16 hex digits"))
    }
}

/// Identifies a stream. One that is deleted and created again is another stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StreamId {
    /// Its account.
    pub account: String,
    /// Its name.
    pub name: String,
    /// Its creation time.
    pub created: i64,
    /// Its Raft group.
    pub group: u64,
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.account, self.name)
    }
}

/// The key of the directory that holds one stream's objects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamDir(String);

impl StreamDir {
    /// The directory of a stream.
    pub fn new(cluster: ClusterId, stream: &StreamId) -> Self {
        let StreamId { account, name, created, group } = stream;
        Self(format!("{cluster}/streams/{}{created}.{group}", stem(account, name)))
    }

    pub(crate) fn parse(cluster: ClusterId, name: &str) -> Option<Self> {
        let [_, _, hash, created, group] = *name.split('.').collect::<Vec<_>>() else { return None };
        (hash.len() == 16 && created.parse::<i64>().is_ok() && group.parse::<u64>().is_ok())
            .then(|| Self(format!("{cluster}/streams/{name}")))
    }

    /// Whether it belongs to a stream of this name.
    pub fn is_named(&self, account: &str, name: &str) -> bool {
        self.0.rsplit('/').next().is_some_and(|last| last.starts_with(&stem(account, name)))
    }

    /// The part that all streams of one account and name share, in every cluster.
    pub(crate) fn stem(&self) -> &str {
        self.0.rsplit('/').next().and_then(|last| last.rsplitn(3, '.').last()).unwrap_or_default()
    }

    /// The key.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn key(&self, object: Object) -> String {
        format!("{}/{object}", self.0)
    }
}

/// The readable part may be cut, so the hash tells names apart.
fn stem(account: &str, name: &str) -> String {
    let hash = XxHash3_64::oneshot(format!("{}:{account}{name}", account.len()).as_bytes());
    format!("{}.{}.{hash:016x}.", escape(account), escape(name))
}

fn escape(name: &str) -> String {
    let mut text = String::new();
    for byte in name.bytes() {
        if text.len() >= SHOWN_BYTES_MAX {
            break;
        } else if byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_' {
            text.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            let _ = write!(text, "!{byte:02x}");
        }
    }
    text
}

/// The name of a restore point. Later points sort higher, whatever the clocks say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointName {
    /// One more than that of the point which it continues. After a retry or an election, two points can share it.
    pub serial: u64,
    /// The log index of its state.
    pub index: u64,
    /// When that state was current.
    pub time: Timestamp,
}

/// The name of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SegmentName {
    /// Its first and last message.
    pub(crate) first: u64,
    pub(crate) last: u64,
    /// The serial of the point that it was written for.
    pub(crate) serial: u64,
    /// The time of the state that it was read from.
    pub(crate) time: i64,
}

/// An object in a stream's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Object {
    Point(PointName),
    /// The segments of a long upload so far, from which another leader can continue.
    Progress(PointName),
    /// See [`crate::base`]. It is named after the first point that uses it.
    Base(PointName),
    Segment(SegmentName),
}

impl Object {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let point = |serial: &str, index: &str, time: &str| {
            let time = Timestamp(time.parse().ok()?);
            Some(PointName { serial: serial.parse().ok()?, index: index.parse().ok()?, time })
        };
        let object = match *name.split('.').collect::<Vec<_>>() {
            ["point", serial, index, time] => Self::Point(point(serial, index, time)?),
            ["progress", serial, index, time] => Self::Progress(point(serial, index, time)?),
            ["base", serial, index, time] => Self::Base(point(serial, index, time)?),
            ["segment", serial, time, first, last] => Self::Segment(SegmentName {
                first: first.parse().ok()?,
                last: last.parse().ok()?,
                serial: serial.parse().ok()?,
                time: time.parse().ok()?,
            }),
            _ => return None,
        };
        (object.to_string() == name).then_some(object)
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Point(name) => write!(f, "point.{}.{}.{}", name.serial, name.index, name.time.0),
            Self::Progress(name) => write!(f, "progress.{}.{}.{}", name.serial, name.index, name.time.0),
            Self::Base(name) => write!(f, "base.{}.{}.{}", name.serial, name.index, name.time.0),
            Self::Segment(SegmentName { first, last, serial, time }) => {
                write!(f, "segment.{serial}.{time}.{first}.{last}")
            }
        }
    }
}

/// The name of a list of streams. Later lists sort higher, whatever the clocks say.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListName {
    /// One more than that of the previous list.
    pub serial: u64,
    /// When the streams existed.
    pub time: Timestamp,
}

impl ListName {
    /// Parses the last component of a key.
    pub fn parse(name: &str) -> Option<Self> {
        let (serial, time) = name.split_once('.')?;
        Some(Self { serial: serial.parse().ok()?, time: Timestamp(time.parse().ok()?) })
    }

    /// The one of the ascending `lists` that a restore to `time` uses.
    pub fn at(lists: &[Self], time: Timestamp) -> Option<Self> {
        lists.iter().rfind(|list| list.time <= time).copied()
    }

    pub(crate) fn key(self, cluster: ClusterId) -> String {
        format!("{cluster}/lists/{}.{}", self.serial, self.time.0)
    }
}

/// A named backup. It keeps the newest restore points at or before its time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Hold {
    /// The backup's time.
    pub time: Timestamp,
    /// When it expires.
    pub until: Timestamp,
    /// The hash of its name, which is too long for some servers' keys.
    name_hash: u64,
}

impl Hold {
    /// A hold with this name.
    pub fn new(name: &str, time: Timestamp, until: Timestamp) -> Self {
        Self { time, until, name_hash: XxHash3_64::oneshot(name.as_bytes()) }
    }

    /// Whether it has this name.
    pub fn is_named(&self, name: &str) -> bool {
        self.name_hash == XxHash3_64::oneshot(name.as_bytes())
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let [time, until, hash] = *name.split('.').collect::<Vec<_>>() else { return None };
        let (time, until) = (Timestamp(time.parse().ok()?), Timestamp(until.parse().ok()?));
        Some(Self { time, until, name_hash: u64::from_str_radix(hash, 16).ok()? })
    }

    pub(crate) fn key(&self, cluster: ClusterId) -> String {
        format!("{cluster}/holds/{}.{}.{:016x}", self.time.0, self.until.0, self.name_hash)
    }
}

/// Shows a time as RFC 3339.
pub(crate) fn show(time: Timestamp) -> api::Time {
    api::Time::from_unix_nanos(time.0.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dir(account: &str, name: &str) -> StreamDir {
        let stream =
            StreamId { account: account.into(), name: name.into(), created: i64::MIN, group: u64::MAX };
        StreamDir::new(ClusterId(1), &stream)
    }

    #[test]
    fn any_name_becomes_one_short_and_safe_component() {
        let long = "é".repeat(127);
        let names = ["$G", "../..", "a/b", "a%2Fb", "a!2fb", "A", "a", "a b+\0", &long, &format!("{long}x")];
        let mut dirs: Vec<_> = names.iter().flat_map(|a| names.map(|b| (dir(a, b), *a, b))).collect();
        for (dir, account, name) in &dirs {
            let last = dir.as_str().strip_prefix("0000000000000001/streams/").unwrap();
            assert!(last.len() <= 255, "{last}");
            assert!(
                last.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.!".contains(&byte)),
                "{last}"
            );
            assert_eq!(StreamDir::parse(ClusterId(1), last).as_ref(), Some(dir));
            assert_eq!(names.iter().filter(|other| dir.is_named(account, other)).collect::<Vec<_>>(), [name]);
        }
        dirs.sort();
        dirs.dedup_by(|a, b| a.0 == b.0);
        assert_eq!(dirs.len(), names.len() * names.len());
    }

    #[test]
    fn foreign_objects_do_not_parse() {
        for name in ["point.1.2.3", "progress.1.2.-3", "segment.1.2.3.4"] {
            assert_eq!(Object::parse(name).unwrap().to_string(), name);
        }
        for name in ["point.1.2.3.bak", "point.01.2.3", "segment.1.2.3", "README", ""] {
            assert_eq!(Object::parse(name), None);
        }
    }
}
