//! Replaces the store in a data directory with another one, so that a crash leaves one of them complete.
//!
//! The new store is built in a subdirectory, because the data directory may be a mount point. The name of the
//! subdirectory records the progress:
//!
//! 1. `LOADING`: the new store is incomplete, and the old one is in use.
//! 2. `COMPLETE`: the files of the old store are being removed.
//! 3. `MOVING`: the files of the new store are being moved up.

use std::path::{Path, PathBuf};
use std::{fs, io};

use ilmenite_base::disk;

const LOADING: &str = "replacement.loading";
const COMPLETE: &str = "replacement.complete";
const MOVING: &str = "replacement.moving";

/// Returns the path at which to create the new store, after removing an earlier attempt.
pub(crate) fn begin(path: &Path) -> io::Result<PathBuf> {
    let loading = path.join(LOADING);
    remove(&loading).map(|()| loading)
}

/// Makes the next `install` replace the store. The new store must be durable and closed.
pub(crate) fn complete(path: &Path) -> io::Result<()> {
    fs::rename(path.join(LOADING), path.join(COMPLETE))
}

/// Finishes a complete replacement, and discards an incomplete one. The directory must be locked, and its
/// store closed. Entries for which `is_store_file` is false stay in place.
pub(crate) fn install(path: &Path, is_store_file: fn(&str) -> bool) -> io::Result<()> {
    let store_files = |directory: &Path| -> io::Result<Vec<_>> {
        let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.retain(|name| name.to_str().is_some_and(is_store_file));
        Ok(names)
    };
    remove(&path.join(LOADING))?;
    let (complete, moving) = (path.join(COMPLETE), path.join(MOVING));
    if complete.try_exists()? {
        disk::sync_directory(path)?;
        for name in store_files(path)? {
            remove(&path.join(name))?;
        }
        disk::sync_directory(path)?;
        fs::rename(complete, &moving)?;
    }
    if moving.try_exists()? {
        disk::sync_directory(path)?;
        for name in store_files(&moving)? {
            fs::rename(moving.join(&name), path.join(name))?;
        }
        disk::sync_directory(path)?;
        disk::sync_directory(&moving)?;
        remove(&moving)?;
    }
    Ok(())
}

/// Removes a file or a directory tree, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

#[cfg(test)]
#[test]
fn interrupted_replacement_leaves_one_complete_store() {
    let old = ["s1=old", "s2=old"];
    let new = ["s1=new", "s3=new"];
    let states: [(&[&str], &str, &[&str], _); 5] = [
        (&old, LOADING, &new[..1], old),
        (&old, COMPLETE, &new, new),
        (&old[1..], COMPLETE, &new, new),
        (&new[..1], MOVING, &new[1..], new),
        (&new, MOVING, &[], new),
    ];
    for (above, name, below, expected) in states {
        let dir = tempfile::tempdir().unwrap();
        let (path, inner) = (dir.path(), dir.path().join(name));
        fs::create_dir(&inner).unwrap();
        for (directory, files) in [(path, above), (&inner, below), (path, &["keys=kept"])] {
            for (name, text) in files.iter().filter_map(|file| file.split_once('=')) {
                fs::write(directory.join(name), text).unwrap();
            }
        }
        install(path, |name| name.starts_with('s')).unwrap();
        let describe = |entry: fs::DirEntry| {
            format!(
                "{}={}",
                entry.file_name().display(),
                fs::read_to_string(entry.path()).unwrap()
            )
        };
        let mut found: Vec<_> = fs::read_dir(path).unwrap().flatten().map(describe).collect();
        found.sort();
        assert_eq!(
            found,
            ["keys=kept", expected[0], expected[1]],
            "{name} with {above:?}"
        );
    }
}
