//! Status notifications to a service manager such as systemd.

use sd_notify::NotifyState;

/// Returns whether a service manager expects notifications.
pub(crate) fn is_present() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// Reports that the node is listening and its services are up.
pub(crate) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// Reports that the node is reloading its configuration. Call [`ready`] afterwards.
pub(crate) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!(%error, "can't notify the service manager of the reload"),
    }
}

/// Reports that the node accepts no more requests and is finishing those in flight.
pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Sends a notification, unless `NOTIFY_SOCKET` is unset.
fn notify(state: &[NotifyState<'_>]) {
    if is_present()
        && let Err(error) = sd_notify::notify(state)
    {
        tracing::warn!(%error, "can't notify the service manager at NOTIFY_SOCKET");
    }
}
