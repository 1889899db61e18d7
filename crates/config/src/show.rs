//! Formats option values for the log lines and errors of a reload.

use std::time::Duration;

use api::duration::short_text;

pub(crate) trait Show {
    fn show(&self) -> String;
}

macro_rules! show_as_displayed {
    ($($type:ty),*) => {
        $(impl Show for $type {
            fn show(&self) -> String {
                self.to_string()
            }
        })*
    };
}

show_as_displayed!(String, bool, u8, u16, u32, u64);

impl Show for Duration {
    fn show(&self) -> String {
        short_text(*self)
    }
}

/// An unset string is shown as empty, and an unset number as 0.
impl Show for Option<String> {
    fn show(&self) -> String {
        self.clone().unwrap_or_default()
    }
}

macro_rules! show_none_as_zero {
    ($($type:ty),*) => {
        $(impl Show for Option<$type> {
            fn show(&self) -> String {
                self.as_ref().map_or_else(|| "0".into(), Show::show)
            }
        })*
    };
}

show_none_as_zero!(u8, u32, Duration);

/// A size that the server detects itself is shown as -1.
impl Show for Option<u64> {
    fn show(&self) -> String {
        self.map_or_else(|| "-1".into(), |size| size.to_string())
    }
}

impl Show for Vec<String> {
    fn show(&self) -> String {
        format!("[{}]", self.join(" "))
    }
}
