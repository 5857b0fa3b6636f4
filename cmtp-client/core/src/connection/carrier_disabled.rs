//! The WebSocket of a tunnel, in a build without the feature `tunnel`.

use cmtp_base::tunnel::{TunnelError, TunnelSocket};

use crate::connection::fallback::Transport;
use crate::connection::tunnel::Listener;
use crate::quic::error::TunnelFault;

/// A WebSocket that cannot be opened.
pub(super) enum Carrier {}

impl Carrier {
    pub(super) const DEFAULT_TRANSPORT: Transport = Transport::Udp;

    pub(super) fn is_direct(_listener: &Listener<'_>) -> Result<bool, TunnelFault> {
        Err(disabled())
    }

    pub(super) async fn open(_listener: &Listener<'_>) -> Result<Self, TunnelFault> {
        Err(disabled())
    }

    pub(super) async fn carry(self, _socket: &TunnelSocket) -> Result<(), TunnelError> {
        match self {}
    }
}

fn disabled() -> TunnelFault {
    TunnelFault::Unusable("this program lacks the feature `tunnel` of cmtp-client".into())
}
