//! Restricts the server's files to their owner, because they contain table data, password hashes and object
//! storage credentials.

use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::{geteuid, umask};

/// The permission bits for group and others.
const OTHERS: u32 = 0o077;
/// The sticky bit, which marks world-writable directories such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Sets the umask so that this process creates files with mode 0600 and directories with mode 0700.
pub(crate) fn keep_files_private() {
    umask(Mode::from_raw_mode(OTHERS));
}

/// Recursively removes group and other permissions from a data directory that has them. Call this only on a
/// directory that is known to belong to the server.
pub(crate) fn close_to_others(data: &Path) {
    let closed = fs::metadata(data).and_then(|found| match found.mode() {
        mode if mode & OTHERS == 0 => Ok(false),
        mode if mode & STICKY != 0 => Err(io::Error::other(
            "it is a shared directory (the sticky bit is set)",
        )),
        _ => close(data).map(|()| true),
    });
    let directory = data.display();
    match closed {
        Ok(false) => {}
        Ok(true) => {
            tracing::warn!(%directory, "the data directory was accessible to other users; restricted its permissions to the owner")
        }
        // Changing the permissions can fail, for example on a volume owned by another user. New files are
        // still private because of the umask.
        Err(error) => {
            tracing::warn!(%directory, %error, "the data directory is accessible to other users, and its permissions could not be \
                 restricted")
        }
    }
}

/// Creates a private directory inside a world-writable one such as `/tmp`. Fails if the directory already
/// exists and belongs to another user.
pub(crate) fn make_among_others(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    if fs::symlink_metadata(path)?.uid() != geteuid().as_raw() {
        return Err(io::Error::other("the directory belongs to another user"));
    }
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
}

/// Recursively removes group and other permissions from `path`. Symbolic links are skipped.
fn close(path: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    if found.is_symlink() {
        return Ok(());
    }
    let mode = found.mode();
    if mode & OTHERS != 0 {
        fs::set_permissions(path, fs::Permissions::from_mode(mode & 0o7777 & !OTHERS))?;
    }
    if found.is_dir() {
        for entry in fs::read_dir(path)? {
            match close(&entry?.path()) {
                // The store may delete files concurrently.
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                other => other?,
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_and_other_permissions_are_removed_recursively() {
        let dir = tempfile::tempdir().unwrap();
        let (data, file) = (dir.path().join("data"), dir.path().join("data/sub/rows"));
        let outside = dir.path().join("outside");
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        for path in [&file, &outside] {
            fs::write(path, "x").unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
        }
        std::os::unix::fs::symlink(&outside, data.join("link")).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().mode() & 0o7777;
        // A world-writable sticky directory does not belong to the server, so it is left unchanged.
        fs::set_permissions(&data, fs::Permissions::from_mode(0o1777)).unwrap();
        close_to_others(&data);
        assert_eq!((mode(&data), mode(&file)), (0o1777, 0o644));
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
        close_to_others(&data);
        assert_eq!((mode(&data), mode(&file), mode(&outside)), (0o700, 0o600, 0o644));
    }
}
