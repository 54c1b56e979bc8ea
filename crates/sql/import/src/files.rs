//! Finds the files that an import URI refers to. In the last path segment, `*` matches any sequence of
//! characters and `[a-c]` matches one character of the set.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use ilmenite_alter::{DdlError, Result, SourceFile};
use ilmenite_error::Error;
use ilmenite_objstore::ObjectStorage;
use ilmenite_objstore::uri::{Scheme, StorageUri};
use tokio_util::sync::CancellationToken;

/// The maximum number of files in one import. It is limited because every file is listed in the job's row and
/// may need its own subtask.
const MAX_FILES: usize = 10_000;

/// A parsed import URI: a directory in object storage and a file name pattern.
#[derive(Clone)]
pub(crate) struct ImportLocation {
    directory: StorageUri,
    storage: ObjectStorage,
    pattern: String,
}

fn cannot_read(reason: impl std::fmt::Display) -> DdlError {
    Error::import_cannot_read(reason).into()
}

fn invalid(reason: impl std::fmt::Display) -> DdlError {
    Error::import_invalid_uri(reason).into()
}

/// Splits a URI into its directory and its file name pattern.
fn split(uri: &str) -> Result<(StorageUri, String)> {
    let (path, parameters) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
    let begin = path.find("://").map_or(0, |at| at + 3);
    let no_file = || invalid("the URI does not end in a file name or pattern");
    let name_at = path[begin..].rfind('/').ok_or_else(no_file)? + begin + 1;
    let (directory, name) = path.split_at(name_at);
    let pattern = decoded(name)
        .filter(|name| !name.is_empty() && !name.contains('/'))
        .ok_or_else(no_file)?;
    let directory = StorageUri::parse(&format!("{directory}{parameters}")).map_err(invalid)?;
    Ok((directory, pattern))
}

impl ImportLocation {
    pub(crate) fn open(uri: &str) -> Result<ImportLocation> {
        let (directory, pattern) = split(uri)?;
        if directory.scheme == Scheme::File && !Path::new(&directory.prefix).is_dir() {
            return Err(cannot_read(format!(
                "directory {} does not exist",
                directory.prefix
            )));
        }
        let storage = ObjectStorage::open(&directory).map_err(invalid)?;
        Ok(ImportLocation {
            directory,
            storage,
            pattern,
        })
    }

    pub(crate) fn storage(&self) -> &ObjectStorage {
        &self.storage
    }

    async fn find(&self, cancel: &CancellationToken) -> Result<Vec<SourceFile>> {
        if !self.pattern.contains(['*', '[']) {
            return Ok(vec![self.look_at(&self.pattern, cancel).await?]);
        }
        let names: Vec<String> = match self.directory.scheme {
            // List only this directory. An object storage listing would also walk its subdirectories.
            Scheme::File => {
                let entries = std::fs::read_dir(&self.directory.prefix).map_err(cannot_read)?;
                let entries = entries.flatten().filter(|entry| entry.path().is_file());
                entries
                    .filter_map(|entry| entry.file_name().into_string().ok())
                    .collect()
            }
            _ => {
                let found = self.storage.list("", cancel).await?;
                found.into_iter().map(|entry| entry.path).collect()
            }
        };
        let mut files = Vec::new();
        for name in names
            .iter()
            .filter(|name| !name.contains('/') && fits(&self.pattern, name))
        {
            if files.len() == MAX_FILES {
                return Err(cannot_read(format!(
                    "the pattern matches more than {MAX_FILES} files; split the import into several \
                     statements"
                )));
            }
            files.push(self.look_at(name, cancel).await?);
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(files)
    }

    async fn look_at(&self, name: &str, cancel: &CancellationToken) -> Result<SourceFile> {
        let name = name.to_owned();
        // For an encrypted file, only the storage layer knows the plaintext length.
        if self.directory.scheme == Scheme::File && !self.directory.is_encrypted() {
            let found = std::fs::metadata(Path::new(&self.directory.prefix).join(&name));
            let found = found.map_err(|error| cannot_read(format!("{name}: {error}")))?;
            // Reject pipes and other special files, which have no length and would appear empty.
            if !found.is_file() {
                return Err(cannot_read(format!("{name} is not a regular file")));
            }
            let modified = found
                .modified()
                .ok()
                .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            return Ok(SourceFile {
                name,
                bytes: found.len(),
                modified_ms: modified.map_or(0, |since| since.as_millis() as u64),
                version: None,
                divisions: Vec::new(),
            });
        }
        let version = self.storage.version(&name, cancel).await?;
        let length = self
            .storage
            .get_tail(&name, 1, |_, bytes| Ok(bytes), cancel)
            .await;
        Ok(SourceFile {
            bytes: length?,
            name,
            modified_ms: 0,
            version: Some(version),
            divisions: Vec::new(),
        })
    }

    /// Fails with error 8160 if the file's size, modification time or version has changed since it was listed.
    pub(crate) async fn check_unchanged(&self, file: &SourceFile, cancel: &CancellationToken) -> Result<()> {
        let found = self.look_at(&file.name, cancel).await?;
        // A job that an older release submitted has no versions.
        let has_version = file.version.is_none() || found.version == file.version;
        match has_version && (found.bytes, found.modified_ms) == (file.bytes, file.modified_ms) {
            true => Ok(()),
            false => Err(cannot_read(format!(
                "{} has changed since the import began",
                file.name
            ))),
        }
    }
}

/// Returns the local path that a URI refers to, if any: the directory of a `file://` URI, or the credentials
/// file of another URI.
pub fn local_path(uri: &str) -> Result<Option<PathBuf>> {
    let (directory, _) = split(uri)?;
    Ok(match directory.scheme {
        Scheme::File => Some(directory.prefix.into()),
        _ => directory.get("credentials-file").map(PathBuf::from),
    })
}

/// Returns the files that match the URI, sorted by name. A pattern that matches no file is not an error.
/// Fails with error 8158 for an invalid URI and 8160 for unreadable files.
pub async fn find_files(uri: &str, cancel: &CancellationToken) -> Result<Vec<SourceFile>> {
    ImportLocation::open(uri)?.find(cancel).await
}

/// Percent-decodes a segment of a URI path. Returns `None` if the result is not UTF-8.
fn decoded(part: &str) -> Option<String> {
    Some(
        percent_encoding::percent_decode_str(part)
            .decode_utf8()
            .ok()?
            .into_owned(),
    )
}

/// Returns whether `name` matches the glob pattern.
fn fits(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) = (pattern.chars().collect(), name.chars().collect());
    let (mut at, mut of) = (0, 0);
    // The backtracking point: the position of the last `*` in the pattern, and the position in the name up to
    // which it has matched.
    let mut star: Option<(usize, usize)> = None;
    while of < name.len() {
        let one = match pattern.get(at) {
            Some('*') => {
                star = Some((at, of));
                at += 1;
                continue;
            }
            Some('[') => one_of(&pattern[at..], name[of]),
            Some(letter) => (*letter == name[of]).then_some(1),
            None => None,
        };
        match (one, star) {
            (Some(length), _) => (at, of) = (at + length, of + 1),
            (None, Some((star_at, taken))) => {
                (at, of) = (star_at + 1, taken + 1);
                star = Some((star_at, of));
            }
            (None, None) => return false,
        }
    }
    pattern[at..].iter().all(|letter| *letter == '*')
}

/// Matches `letter` against the character class `[…]` at the start of `pattern`, and returns the length of
/// the class if it matches. An unterminated `[` matches itself.
fn one_of(pattern: &[char], letter: char) -> Option<usize> {
    let Some(end) = pattern.iter().skip(2).position(|c| *c == ']').map(|at| at + 2) else {
        return (letter == '[').then_some(1);
    };
    let mut inside = &pattern[1..end];
    let negated = matches!(inside[0], '^' | '!') && inside.len() > 1;
    if negated {
        inside = &inside[1..];
    }
    let mut found = false;
    while let [first, rest @ ..] = inside {
        if let ['-', last, others @ ..] = rest {
            found |= (*first..=*last).contains(&letter);
            inside = others;
        } else {
            found |= *first == letter;
            inside = rest;
        }
    }
    (found != negated).then_some(end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_hexadecimal_digits_are_an_escape() {
        assert_eq!(decoded("a%20%C3%A4%+1%").as_deref(), Some("a ä%+1%"));
        assert_eq!(decoded("%ff"), None);
    }

    #[test]
    fn glob_patterns_match_file_names() {
        for (pattern, name, expected) in [
            ("a.csv", "a.csv", true),
            ("a.csv", "b.csv", false),
            ("*.csv", ".csv", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-d", false),
            ("part-[0-3].csv", "part-2.csv", true),
            ("part-[0-3].csv", "part-4.csv", false),
            ("[!ab]*", "cab", true),
            ("[^ab]*", "bac", false),
            ("[", "[", true),
            ("*", "", true),
            ("**x", "x", true),
        ] {
            assert_eq!(fits(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[tokio::test]
    async fn uri_matches_files_in_one_directory_only() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        std::fs::create_dir(root.join("below")).unwrap();
        for name in ["b 1.csv", "a.csv", "a.txt", "below/c.csv"] {
            std::fs::write(root.join(name), name).unwrap();
        }
        let cancel = CancellationToken::new();
        let found = async |name: &str| {
            let files = find_files(&format!("file://{}/{name}", root.display()), &cancel).await?;
            Ok::<_, ilmenite_alter::DdlError>(
                files
                    .into_iter()
                    .map(|file| (file.name, file.bytes))
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(
            found("*.csv").await.unwrap(),
            [("a.csv".into(), 5), ("b 1.csv".into(), 7)]
        );
        assert_eq!(found("b%201.csv").await.unwrap(), [("b 1.csv".into(), 7)]);
        assert_eq!(found("*.x").await.unwrap(), []);
        assert_eq!(found("none.csv").await.unwrap_err().code(), 8160);
        assert_eq!(found("below").await.unwrap_err().code(), 8160);
        assert_eq!(found("").await.unwrap_err().code(), 8158);
        assert_eq!(found("none/a.csv").await.unwrap_err().code(), 8160);
        assert!(!root.join("none").exists());
        assert_eq!(
            find_files("ftp://x/a.csv", &cancel).await.unwrap_err().code(),
            8158
        );
    }
}
