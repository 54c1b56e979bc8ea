//! Forwards the warnings and errors of fjall and its libraries to `tracing`. They are written through the
//! `log` crate, which discards them unless a logger is installed.

use ::log::{Level, LevelFilter, Log, Metadata, Record};

use crate::compaction::filter::was_interrupted;
use ilmenite_fjall_internals::ENGINE_CRATES;

struct EngineLogger;

/// Installs the logger, unless the process already has one.
pub(crate) fn install() {
    if ::log::set_logger(&EngineLogger).is_ok() {
        ::log::set_max_level(LevelFilter::Warn);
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
        match record.level() {
            Level::Error => tracing::error!(source, "storage engine: {text}"),
            // An obsolete file that is already gone needs no attention.
            _ if text.starts_with("Failed to cleanup deleted") && text.contains("kind: NotFound") => {}
            _ => tracing::warn!(source, "storage engine: {text}"),
        }
    }

    fn flush(&self) {}
}
