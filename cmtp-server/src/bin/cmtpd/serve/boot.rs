//! The last steps of a start: the node's own session, and then its services.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use cmtp_client::session::{Login, LoginError};
use cmtp_client::{Client, ClientConfig, ConnectError, TokenError, Trust, Untrusted};
use cmtp_codec::PublicKey;
use cmtp_server::{Node, NodeError};

/// Opens the node's own session through IAM, which is already listening, and then starts the
/// services.
pub(super) async fn boot(
    node: &Arc<Node>,
    address: SocketAddr,
    has_sessions: bool,
) -> anyhow::Result<()> {
    if has_sessions {
        tracing::info!("the session service is ready; opening the node's own session");
        match own_session(node, address).await {
            Ok(persona) => tracing::info!(%persona, "the node has its session"),
            // Other callers get the same error until capacity is free or the clock is corrected.
            Err(error) if error.is_retryable() || error.is_clock_skew() => {
                node.warn_of_own_session(Some(&error));
                tokio::spawn(open_later(Arc::clone(node), address));
            }
            Err(error) => return Err(anyhow!("the node can't open its own session: {error}")),
        }
    }
    node.start_services();
    tracing::info!("the services are up");
    Ok(())
}

/// Retries opening the node's own session until it succeeds.
async fn open_later(node: Arc<Node>, address: SocketAddr) {
    loop {
        tokio::time::sleep(SESSION_RETRY_DELAY).await;
        if own_session(&node, address).await.is_ok() {
            return node.warn_of_own_session(None);
        }
    }
}

async fn own_session(node: &Node, address: SocketAddr) -> Result<PublicKey, BootError> {
    let client = Client::new(ClientConfig::new(Arc::new(node.identity()?)))?;
    let own = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    let address = SocketAddr::new(own, address.port());
    let connection = client.connect(address, "localhost", Trust::Pinned(node.did())).await?;
    let login = Login { recovery: connection.identity().recovery(), ..Login::default() };
    connection.begin_login(&login).await?.consent().await?;
    client.close().await;
    Ok(connection.identity().did())
}

/// An error opening the node's own session.
#[derive(Debug, thiserror::Error)]
enum BootError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Client(#[from] TokenError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Login(#[from] LoginError),
}

impl BootError {
    /// Returns whether a clock is wrong, on this machine or on the one that created the keys.
    const fn is_clock_skew(&self) -> bool {
        matches!(self, Self::Connect(ConnectError::Untrusted(Untrusted::NotYetValid { .. })))
    }

    /// Returns whether a retry may succeed, as when callers have used up the node's capacity.
    const fn is_retryable(&self) -> bool {
        match self {
            Self::Connect(error) => error.is_retryable(),
            Self::Login(error) => error.is_retryable(),
            Self::Node(_) | Self::Client(_) => false,
        }
    }
}

/// Delay between attempts to open the node's own session.
const SESSION_RETRY_DELAY: Duration = Duration::from_secs(10);
