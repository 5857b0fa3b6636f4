//! The decision to trust a node, and its record in the home directory.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::fleet::Pin;

use crate::api::caller::{CallUrlError, Caller};
use crate::connection::Connection;
use crate::connection::channel::{Channel, ChannelError};
use crate::trust::known_keys::KnownKeys;
use crate::trust::known_nodes::{KnownNodes, KnownNodesError};
use crate::trust::{Trust, TrustedBy};
use crate::url::NodeUrl;

impl Caller {
    /// Opens a new channel to the node of `url`, and retries for `retry_for` if that is set.
    ///
    /// Trust comes from the first of: the DID in the URL, the known nodes, certificate authorities,
    /// and first use. That needs a loopback address, a tunnel with a valid certificate, or the
    /// user's confirmation.
    ///
    /// # Errors
    /// [`CallUrlError`] if the first connection fails.
    pub async fn connect(
        &self,
        url: &NodeUrl,
        retry_for: Option<Duration>,
    ) -> Result<Channel, CallUrlError> {
        let known = self.storage().map(KnownNodes::load).transpose()?;
        let before = known.as_ref().and_then(|known| known.lookup(&url.host, url.port));
        let pin = url.pin().or_else(|| known.as_ref()?.pin_at(&url.host, url.port));
        let trust =
            pin.and_then(Pin::fleet).map_or_else(|| Trust::of(url.did, before), Trust::Fleet);
        let channel = Channel::new(Arc::clone(&self.client), &url.host, url.port, trust);
        let connection = match retry_for {
            Some(retry_for) => channel.connect_within(retry_for).await?,
            None => channel.connect().await.map_err(ChannelError::from)?,
        };
        let is_loopback = connection.remote_address().ip().is_loopback();
        let is_certified = connection.wire().has_certified_host;
        if connection.trusted_by() == TrustedBy::FirstUse && !is_loopback && !is_certified {
            let (place, node) = (url.authority(), connection.node());
            if let Some(fleet) = connection.fleet().map(Pin::Fleet) {
                return Err(CallUrlError::UnknownFleet { place, fleet });
            }
            match self.confirm_node.and_then(|confirm| confirm(&place, &node)) {
                Some(true) => {}
                Some(false) => return Err(CallUrlError::Declined(place)),
                None => return Err(CallUrlError::Unknown { place, node }),
            }
        }
        if let Some(known) = known {
            self.remember(known, url, &connection)?;
        }
        let stored = self.storage().map(|home| KnownKeys::in_home(home).keep(&connection.keys()));
        // The call proceeds without the stored list. A read-only home needs no warning.
        if let Some(error) = stored.and_then(Result::err).filter(|error| !is_read_only(error)) {
            self.warn(&format!("can't store the node's key list: {error}"));
        }
        Ok(channel)
    }

    /// Records the node in `known_nodes`, and reports a new or changed entry.
    fn remember(
        &self,
        mut known: KnownNodes,
        url: &NodeUrl,
        connection: &Connection,
    ) -> Result<(), CallUrlError> {
        let node = connection.node();
        let before = known.pin_at(&url.host, url.port);
        let is_new = !known.holds(&connection.fleet().unwrap_or(node));
        if let Err(error) = known.remember(&url.host, url.port, connection) {
            let is_read_only =
                matches!(&error, KnownNodesError::Io { source, .. } if is_read_only(source));
            // A pinned or known node need not be recorded. Trust on first use depends on the record.
            match url.pin().is_some() || before.is_some() {
                true if is_read_only => {}
                true if error.is_retryable() => {
                    self.warn(&format!("can't record the node in known_nodes: {error}"));
                }
                false if is_read_only => {
                    return Err(CallUrlError::ReadOnly { source: error, node });
                }
                _ => return Err(error.into()),
            }
            return Ok(());
        }
        let address = url.authority();
        match (before, known.pin_at(&url.host, url.port)) {
            (Some(before), Some(now)) if before != now => {
                self.inform(&format!("{address} was {before}; pinned it as {now}"));
            }
            // A node that is already known at another address is not worth a message.
            (None, Some(now)) if is_new => self.inform(&format!("pinned {address} as {now}")),
            _ => {}
        }
        Ok(())
    }
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}
