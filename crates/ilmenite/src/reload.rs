//! Handles two signals in `ilmenite server`, `worker` and `store`. SIGHUP reloads the TLS files and the log level.
//! SIGUSR1 is meant for a standby, and must not end any other process.

use tokio::signal::unix::{SignalKind, signal};

use crate::logging::LogLevelHandle;

/// Installs the SIGHUP handler for the rest of the process's life. `read_level` returns the log level that is
/// now configured. A setting that cannot be reloaded keeps its previous value.
pub(crate) fn reload_on_sighup(
    log: LogLevelHandle,
    read_level: impl Fn() -> Result<String, String> + Send + 'static,
) -> Result<(), String> {
    let mut hangups = signal(SignalKind::hangup()).map_err(|e| e.to_string())?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            let mut errors = ilmenite_tls::reload_all();
            errors.extend(read_level().and_then(|level| log.set(&level)).err());
            if errors.is_empty() {
                tracing::info!(
                    "SIGHUP: reloaded the TLS files and the log level; other settings need a restart"
                );
            }
            for error in errors {
                tracing::error!(
                    error,
                    "SIGHUP: cannot reload a setting; keeping its previous value"
                );
            }
        }
    });
    Ok(())
}

/// Installs a SIGUSR1 handler for the rest of the process's life. A standby adds its own.
pub(crate) fn survive_sigusr1() -> Result<(), String> {
    let mut signals = signal(SignalKind::user_defined1()).map_err(|e| e.to_string())?;
    tokio::spawn(async move {
        while signals.recv().await.is_some() {
            tracing::info!("SIGUSR1: a standby now takes over, and any other process continues");
        }
    });
    Ok(())
}
