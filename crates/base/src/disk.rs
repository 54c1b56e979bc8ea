//! How full a disk is, and when it works.

use std::path::Path;

/// Bytes that are free where `path` is.
pub fn free_bytes(path: &Path) -> std::io::Result<u64> {
    let fs = rustix::fs::statvfs(path)?;
    Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Has what was written to the file go to the disk, and does not wait for that: the sync to come is the shorter. It promises nothing,
/// and leaves errors for that sync to tell.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "no crate of ours wraps the call; it takes numbers only"
)]
pub fn start_writing(file: &std::fs::File) {
    use std::os::fd::AsRawFd;
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Other systems begin when they like.
#[cfg(not(target_os = "linux"))]
pub fn start_writing(_: &std::fs::File) {}
