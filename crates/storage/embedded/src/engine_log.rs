//! Forwards the warnings and errors of fjall and its libraries to `tracing`. They are written through the
//! `log` crate, which discards them unless a logger is installed. Some failures are known only through them.

use std::cell::Cell;
use std::path::Path;
use std::sync::{Arc, Weak};

use ::log::{Level, LevelFilter, Log, Metadata, Record};
use parking_lot::Mutex;

use crate::compaction::filter::was_interrupted;
use crate::disk_health::DiskHealth;
use ilmenite_fjall_internals::{ENGINE_CRATES, JOURNAL_LOG_TARGET};

/// The open stores of this process.
static STORES: Mutex<Vec<Weak<DiskHealth>>> = Mutex::new(Vec::new());

thread_local! {
    static HAS_LOGGED: Cell<bool> = const { Cell::new(false) };
}

struct EngineLogger;

/// Installs the logger, unless the process already has one, and reports the store's journal failures to
/// `health`.
pub(crate) fn install(health: &Arc<DiskHealth>) {
    if ::log::set_logger(&EngineLogger).is_ok() {
        ::log::set_max_level(LevelFilter::Warn);
    }
    let mut stores = STORES.lock();
    stores.retain(|store| store.strong_count() > 0);
    stores.push(Arc::downgrade(health));
}

/// Runs `work`, and also returns whether fjall has logged a warning or an error on this thread meanwhile.
pub(crate) fn watch<T>(work: impl FnOnce() -> T) -> (T, bool) {
    HAS_LOGGED.set(false);
    (work(), HAS_LOGGED.get())
}

fn report_journal_failure(text: &str) {
    // A journal is named by a number. Another store can be in a subdirectory.
    let is_in = |directory: &Path| {
        let name = text.split_once(&*directory.join("").to_string_lossy());
        name.is_some_and(|(_, name)| name.starts_with(|c: char| c.is_ascii_digit()) && !name.contains('/'))
    };
    for health in STORES.lock().iter().filter_map(Weak::upgrade) {
        if std::path::absolute(&health.path).is_ok_and(|directory| is_in(&directory)) {
            health.fail(&text);
        }
    }
}

impl Log for EngineLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let library = metadata.target().split("::").next().unwrap_or_default();
        // fjall reports a compaction that the store interrupted on purpose as a failure.
        metadata.level() <= Level::Warn && ENGINE_CRATES.contains(&library) && !was_interrupted()
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let (source, text) = (record.target(), record.args().to_string());
        HAS_LOGGED.set(true);
        if source == JOURNAL_LOG_TARGET {
            report_journal_failure(&text);
        }
        match record.level() {
            Level::Error => tracing::error!(source, "storage engine: {text}"),
            // An obsolete file that is already gone needs no attention.
            _ if text.starts_with("Failed to cleanup deleted") && text.contains("kind: NotFound") => {}
            _ => tracing::warn!(source, "storage engine: {text}"),
        }
    }

    fn flush(&self) {}
}
