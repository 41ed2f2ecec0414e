//! The readiness notification of systemd, for units with `Type=notify`.

use sd_notify::NotifyState;

/// Tells the service manager that the member is ready, if the manager has asked for that.
pub fn notify_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(
            "cannot notify systemd: {error}; let the member reach the path in NOTIFY_SOCKET, or set Type=simple in its unit"
        );
    }
}
