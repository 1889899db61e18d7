//! Keeps a statically linked program from loading the host's name service (NSS) modules. The operator includes
//! this file too.
//!
//! A static glibc still opens the shared libraries that `/etc/nsswitch.conf` names. They bring a second libc into
//! the process, and some crash it, such as systemd's `myhostname`. `files` and `dns` are built in since glibc 2.34.

use std::ffi::{c_char, c_int};

/// Limits lookups of hosts and users to the built-in sources. Call it before any thread looks a name up.
#[allow(unsafe_code, reason = "glibc has no other way to override /etc/nsswitch.conf")]
pub(crate) fn use_built_in_sources() {
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    if cfg!(target_feature = "crt-static") {
        for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
            // SAFETY: The declaration is that of <nss.h>, and both arguments are static C strings. The call fails only
            // for an unknown database or without memory.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}
