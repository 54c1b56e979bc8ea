//! Caches a value built from PEM files, and rebuilds it when the files change.

use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;

use crate::PemFiles;

/// A file's modification time and length, or `None` if the file is missing.
type FileStamp = Option<(SystemTime, u64)>;

/// The configurations of this process that were loaded from files.
static LOADED: Mutex<Vec<Weak<dyn Reload>>> = Mutex::new(Vec::new());

trait Reload: Send + Sync {
    fn reload_files(&self) -> Result<(), String>;
}

impl<T: Send + Sync> Reload for ReloadableTls<T> {
    fn reload_files(&self) -> Result<(), String> {
        self.reload()
    }
}

/// Reloads every configuration of this process that was loaded from files, and returns the errors. A
/// configuration whose files are unusable keeps its previous value.
pub fn reload_all() -> Vec<String> {
    let loaded: Vec<_> = LOADED.lock().iter().filter_map(Weak::upgrade).collect();
    loaded.iter().filter_map(|tls| tls.reload_files().err()).collect()
}

pub struct ReloadableTls<T> {
    files: PemFiles,
    make: fn(&PemFiles) -> Result<T, String>,
    current: Mutex<(Arc<T>, Vec<FileStamp>)>,
}

impl<T> ReloadableTls<T> {
    pub fn new(files: PemFiles, make: fn(&PemFiles) -> Result<T, String>) -> Result<Arc<Self>, String>
    where
        T: Send + Sync + 'static,
    {
        let written = written(&files);
        let current = Mutex::new((Arc::new(make(&files)?), written));
        let tls = Arc::new(ReloadableTls { files, make, current });
        if tls.files.all().next().is_some() {
            let weak: Weak<Self> = Arc::downgrade(&tls);
            let mut loaded = LOADED.lock();
            loaded.retain(|known| known.strong_count() > 0);
            loaded.push(weak);
        }
        Ok(tls)
    }

    /// Returns the value for a new connection, after reloading any changed files. If the new files are
    /// unusable, the previous value stays in effect.
    pub fn get(&self) -> Arc<T> {
        let mut current = self.current.lock();
        let written = written(&self.files);
        if written != current.1 {
            // Record the files' modification times and lengths even if loading fails. If only some files have
            // been replaced so far, a later connection sees the rest change and reloads.
            current.1 = written;
            match (self.make)(&self.files) {
                Ok(made) => {
                    current.0 = Arc::new(made);
                    tracing::info!("TLS files changed and were reloaded for new connections");
                }
                Err(error) => tracing::warn!(
                    error,
                    "cannot load the changed TLS files; continuing with the previous certificates"
                ),
            }
        }
        current.0.clone()
    }

    /// Reloads the files even if they appear unchanged. On error, the previous value stays in effect.
    pub fn reload(&self) -> Result<(), String> {
        let mut current = self.current.lock();
        let written = written(&self.files);
        *current = (Arc::new((self.make)(&self.files)?), written);
        tracing::info!("TLS files were reloaded");
        Ok(())
    }
}

fn written(files: &PemFiles) -> Vec<FileStamp> {
    let of = |path| {
        let file = std::fs::metadata(path).ok()?;
        Some((file.modified().ok()?, file.len()))
    };
    files.all().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_files_are_loaded_only_if_valid() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let write = |name: &str| {
            let made = rcgen::generate_simple_self_signed(vec![name.into()]).unwrap();
            std::fs::write(path("key"), made.signing_key.serialize_pem()).unwrap();
            std::fs::write(path("cert"), made.cert.pem()).unwrap();
            made.cert.der().clone()
        };
        let files = PemFiles {
            certificate: Some((path("cert"), path("key"))),
            ca: None,
        };
        let shown = |files: &PemFiles| Ok(files.identity()?.ok_or("none")?.0);
        assert!(ReloadableTls::new(files.clone(), shown).is_err());
        let first = write("first");
        let fresh = ReloadableTls::new(files, shown).unwrap();
        assert_eq!(*fresh.get(), std::slice::from_ref(&first));
        std::fs::write(path("cert"), "nothing").unwrap();
        assert_eq!(*fresh.get(), [first]);
        assert!(fresh.reload().unwrap_err().contains("cert"));
        assert_eq!(reload_all(), [fresh.reload().unwrap_err()]);
        let second = write("a second one");
        assert_eq!(*fresh.get(), [second]);
    }
}
