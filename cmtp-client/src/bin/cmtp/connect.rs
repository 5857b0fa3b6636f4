//! Connects to the node of a URL, and decides whether to trust it.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::{Context, anyhow};
use cmtp_client::{
    Channel, ChannelError, Client, ConnectError, Connection, Home, KnownKeys, KnownNode,
    KnownNodes, KnownNodesError, NodeUrl, Trust, TrustedBy, Untrusted,
};
use cmtp_codec::PublicKey;
use cmtp_spec::binding;

use crate::caller::Caller;
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::{did_web, terminal};

/// Starts a runtime, connects to the node, runs `work` and closes the connection.
pub(crate) fn with_channel(
    caller: &Caller,
    url: &Endpoint,
    pin: Option<PublicKey>,
    work: impl AsyncFnOnce(&Channel) -> Outcome,
) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("can't start the runtime")?.block_on(async {
        let client = caller.client(None)?;
        let channel = connect(client, url, pin, caller.home.as_ref(), None).await?;
        let outcome = work(&channel).await;
        channel.close().await;
        outcome
    })
}

/// Connects to the node, retrying for `retry_for` if that is set.
///
/// Trust comes from the first of: the [pinned DID](Endpoint::pinned), known nodes, certificate
/// authorities, first use.
pub(crate) async fn connect(
    client: Client,
    url: &Endpoint,
    pin: Option<PublicKey>,
    home: Option<&Home>,
    retry_for: Option<Duration>,
) -> Outcome<Channel> {
    let mut known = match home {
        Some(home) => Some(KnownNodes::load(home).map_err(Failure::no_node)?),
        None => None,
    };
    let before = known.as_ref().and_then(|known| known.lookup(&url.host, url.port));
    let trust = Trust::of(url.pinned_did(pin), before);
    let channel = Channel::new(client, &url.host, url.port, trust);
    let connected = match retry_for {
        Some(retry_for) => channel.connect_within(retry_for).await,
        None => channel.connect().await.map_err(ChannelError::from),
    };
    let connection =
        connected.map_err(|error| Failure::no_node(explain(error, url, pin, before)))?;
    let node = connection.node();
    let loopback = connection.remote_address().ip().is_loopback();
    if connection.trusted_by() == TrustedBy::FirstUse && !loopback {
        confirm_first_use(url, &node)?;
    }
    if let Some(known) = &mut known
        && let Err(error) = remember(known, url, &connection)
    {
        let is_read_only =
            matches!(&error, KnownNodesError::Io { source, .. } if is_read_only(source));
        // A pinned or known node need not be recorded. Trust on first use depends on the record.
        match url.pinned_did(pin).or(before.map(|before| before.root)) {
            Some(_) if is_read_only => {}
            Some(_) if error.is_retryable() => {
                eprintln!("cmtp: can't record the node in known_nodes: {error}")
            }
            None if is_read_only => {
                let fix = format!("pin the node, so that it need not be recorded: --pin {node}");
                return Err(Failure::no_node(anyhow!("{error}; {fix}")));
            }
            _ => return Err(Failure::no_node(error)),
        }
    }
    if let Some(Err(error)) = home.map(|home| KnownKeys::in_home(home).keep(&connection.keys()))
        && !is_read_only(&error)
    {
        // The call proceeds without the stored list. A read-only home needs no warning.
        eprintln!("cmtp: can't store the node's key list: {error}");
    }
    Ok(channel)
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
}

/// Asks the user whether to trust an unknown node.
fn confirm_first_use(url: &NodeUrl, root: &PublicKey) -> Outcome<()> {
    let address = url.authority();
    let prompt =
        format!("The node at {address} is unknown.\nIts DID is {root}.\nTrust it from now on?");
    match terminal::confirm(&prompt) {
        Some(true) => Ok(()),
        Some(false) => Err(Failure::no_node(anyhow!("the node at {address} is not trusted"))),
        None => Err(Failure::no_node(anyhow!(
            "the node at {address} is unknown; confirm its DID with its operator, then pass: \
             --pin {root}"
        ))),
    }
}

/// Records the node in `known_nodes`, and reports a new or changed entry.
fn remember(
    known: &mut KnownNodes,
    url: &NodeUrl,
    connection: &Connection,
) -> Result<(), KnownNodesError> {
    let (before, is_new) = (known.lookup(&url.host, url.port), !known.holds(&connection.node()));
    known.remember(&url.host, url.port, connection)?;
    let (address, now) = (url.authority(), known.lookup(&url.host, url.port));
    match (before, now) {
        (Some(before), Some(now)) if before.root != now.root => {
            eprintln!("cmtp: {address} was {}; pinned it as {}", before.root, now.root);
        }
        // A node that is already known at another address is not worth a message.
        (None, Some(now)) if is_new => eprintln!("cmtp: pinned {address} as {}", now.root),
        _ => {}
    }
    Ok(())
}

fn explain(
    error: ChannelError,
    url: &Endpoint,
    pin: Option<PublicKey>,
    before: Option<KnownNode>,
) -> anyhow::Error {
    let address = url.authority();
    if let ChannelError::Connect {
        source: ConnectError::Untrusted(Untrusted::OtherNode { expected, shown }),
        ..
    } = &error
        && let Some(pinned) = did_web::explain_pin(expected)
    {
        return anyhow!("{address} is {shown}, but {pinned}");
    }
    match &error {
        ChannelError::Connect {
            source: ConnectError::Untrusted(Untrusted::OtherNode { expected, shown }),
            ..
        } if before.is_some_and(|before| before.root == *expected) => {
            anyhow!(
                "{address} was {expected} and now says it is {shown}. The connection may be \
                 intercepted, or the node was reinstalled. Confirm the new DID with its operator, \
                 then pass: {}",
                url.pin_argument(shown)
            )
        }
        ChannelError::Connect {
            source: ConnectError::Untrusted(Untrusted::OtherNode { expected, shown }),
            ..
        } => {
            let source = url.pinned(pin).map_or("--pin", |(_did, source)| source);
            anyhow!(
                "{address} is {shown}, but {source} requires {expected}. Check the address. If \
                 its operator confirms this DID, use it instead: {}",
                url.pin_argument(shown)
            )
        }
        // These errors already name the host.
        ChannelError::Connect {
            source: ConnectError::Lookup { .. } | ConnectError::NoAddress { .. },
            ..
        } => {
            anyhow!("{error}; check the host in the URL")
        }
        ChannelError::Connect {
            source: ConnectError::TimedOut { .. } | ConnectError::Unanswered { .. },
            ..
        } => {
            anyhow!(
                "{address}: {error}. `cmtpd serve` starts a node and prints its address; a URL \
                 without a port means {}",
                binding::DEFAULT_PORT
            )
        }
        _ => anyhow::Error::from(error).context(address),
    }
}
