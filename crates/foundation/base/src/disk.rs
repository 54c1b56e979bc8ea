//! Reports free disk space, syncs directories and starts file writeback.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Returns the free bytes on the file system that contains `path`.
pub fn free_bytes(path: &Path) -> std::io::Result<u64> {
    let fs = rustix::fs::statvfs(path)?;
    Ok(fs.f_bavail.saturating_mul(fs.f_frsize))
}

/// Makes the creation, renaming and removal of the directory's entries durable.
pub fn sync_directory(directory: &Path) -> std::io::Result<()> {
    File::open(directory)?.sync_all()
}

/// Makes the path to a directory durable, by syncing its ancestors on the same file system. It stops at an
/// ancestor that this process may not read, and has therefore not created.
pub fn sync_ancestors(directory: &Path) -> std::io::Result<()> {
    let device = directory.metadata()?.dev();
    for ancestor in directory.canonicalize()?.ancestors().skip(1) {
        if ancestor.metadata()?.dev() != device {
            break;
        }
        match sync_directory(ancestor) {
            Err(e)
                if matches!(
                    e.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                break;
            }
            synced => synced?,
        }
    }
    Ok(())
}

/// Starts writing the file's dirty pages to disk without waiting, which shortens a later sync. This gives no
/// durability guarantee, and the later sync reports any errors.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "no dependency wraps this system call; it takes only integer arguments"
)]
pub fn start_writing(file: &File) {
    use std::os::fd::AsRawFd;
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Does nothing. On systems other than Linux, the OS decides when writeback starts.
#[cfg(not(target_os = "linux"))]
pub fn start_writing(_: &File) {}
