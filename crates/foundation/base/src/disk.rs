//! Reports free disk space and starts file writeback.

use std::path::Path;

/// Returns the free bytes on the file system that contains `path`.
pub fn free_bytes(path: &Path) -> std::io::Result<u64> {
    let fs = rustix::fs::statvfs(path)?;
    Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Starts writing the file's dirty pages to disk without waiting, which shortens a later sync. This gives no
/// durability guarantee, and the later sync reports any errors.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "no dependency wraps this system call; it takes only integer arguments"
)]
pub fn start_writing(file: &std::fs::File) {
    use std::os::fd::AsRawFd;
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Does nothing. On systems other than Linux, the OS decides when writeback starts.
#[cfg(not(target_os = "linux"))]
pub fn start_writing(_: &std::fs::File) {}
