//! What a service manager such as systemd is told, where one started the node and wants to know.

use sd_notify::NotifyState;

/// Whether one started the node.
pub(crate) fn is_there() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|socket| !socket.is_empty())
}

/// The node listens, and its services are up.
pub(crate) fn ready() {
    tell(&[NotifyState::Ready]);
}

/// It reads its configuration again; [`ready`] ends that.
pub(crate) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => tell(&[NotifyState::Reloading, now]),
        Err(error) => tracing::warn!(%error, "the service manager is not told of the reload"),
    }
}

/// It takes no more requests, and finishes those that came.
pub(crate) fn stopping() {
    tell(&[NotifyState::Stopping]);
}

/// Does nothing where `NOTIFY_SOCKET` is not set.
fn tell(state: &[NotifyState<'_>]) {
    if is_there()
        && let Err(error) = sd_notify::notify(state)
    {
        tracing::warn!(%error, "the service manager that NOTIFY_SOCKET names can't be told anything");
    }
}
