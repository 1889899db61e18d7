//! The global allocator of the server binary.
//!
//! Short-lived caches and batches lie between long-lived indexes. glibc's allocator keeps those gaps, while
//! jemalloc returns them to the system from a background thread, also when the server is idle.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns freed pages within a second. jemalloc reads this C string at startup. It is set here because
/// `cargo install --git` ignores `.cargo/config.toml`.
// SAFETY: jemalloc defines this symbol as a weak `const char *` for programs to override. A reference to a
// NUL-terminated array has the same layout.
#[allow(unsafe_code, reason = "exports a symbol; no unsafe operation is executed")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static OPTIONS: &[u8; 37] = b"dirty_decay_ms:1000,muzzy_decay_ms:0\0";
