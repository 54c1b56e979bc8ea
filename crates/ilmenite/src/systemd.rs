//! Reports the state of the process to systemd, for units with `Type=notify`. Without `NOTIFY_SOCKET` in the
//! environment, these functions do nothing.

use sd_notify::NotifyState;

/// Reports that startup is complete. `systemctl status` shows `status`.
pub(crate) fn notify_ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that the process is about to exit. Do not call this before a restart in place, because systemd
/// kills a stopping service that keeps running.
pub(crate) fn notify_stopping() {
    notify(&[NotifyState::Stopping]);
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify the service manager through NOTIFY_SOCKET");
    }
}
