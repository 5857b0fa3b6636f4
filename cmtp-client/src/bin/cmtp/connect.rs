//! Connects to the node of a URL, and explains a failure in terms of the command's options.

use std::time::Duration;

use anyhow::{Context, anyhow};
use cmtp_client::evidence::EvidenceSource;
use cmtp_client::{
    CallUrlError, Caller, Channel, ChannelError, ConnectError, KnownNode, KnownNodes, NodeUrl,
    Untrusted,
};
use cmtp_codec::fleet::Pin;
use cmtp_spec::binding;

use crate::caller::CallerArgs;
use crate::did_web;
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};

/// Starts a runtime, connects to the node, runs `work` and closes the connection.
pub(crate) fn with_channel(
    caller: &Caller,
    url: &Endpoint,
    pin: Option<Pin>,
    work: impl AsyncFnOnce(&Channel) -> Outcome,
) -> Outcome {
    block_on(async {
        let channel = connect(caller, url, pin, Patience::default()).await?;
        let outcome = work(&channel).await;
        channel.close().await;
        outcome
    })
}

/// Like [`with_channel`], for a command that asks for evidence. `url` may be that of a listener.
pub(crate) fn with_source(
    args: &CallerArgs,
    url: &Endpoint,
    patience: Patience,
    work: impl AsyncFnOnce(&EvidenceSource) -> Outcome,
) -> Outcome {
    if let Some(url) = url.https() {
        return block_on(async { work(&EvidenceSource::Https(args.open_https(url).await?)).await });
    }
    let caller = args.caller()?;
    block_on(async {
        let channel = connect(&caller, url, args.pin(), patience).await?;
        let outcome = work(&EvidenceSource::Quic(channel.clone())).await;
        channel.close().await;
        outcome
    })
}

/// Runs `work` in a new runtime.
pub(crate) fn block_on(work: impl Future<Output = Outcome>) -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.context("can't start the runtime")?.block_on(work)
}

/// The time that a command gives an unresponsive node.
#[derive(Clone, Copy, Default)]
pub(crate) struct Patience {
    /// The time for which to retry the first connection.
    pub(crate) retry_for: Option<Duration>,
    /// The silence after which a connection counts as lost.
    pub(crate) idle_timeout: Option<Duration>,
}

/// Opens a channel that shares no connection with any other.
pub(crate) async fn connect(
    caller: &Caller,
    url: &Endpoint,
    pin: Option<Pin>,
    Patience { retry_for, idle_timeout }: Patience,
) -> Outcome<Channel> {
    let mut pinned = NodeUrl::clone(url);
    pinned.set_pin(url.required_pin(pin));
    let caller = caller.reopen(idle_timeout).map_err(Failure::usage)?;
    let connected = caller.connect(&pinned, retry_for).await;
    connected.map_err(|error| {
        Failure::no_node(match error {
            CallUrlError::Channel(error) => {
                let known = caller.storage().and_then(|home| KnownNodes::load(home).ok());
                explain(error, url, pin, known.and_then(|it| it.lookup(&url.host, url.port)))
            }
            CallUrlError::Unknown { place, node } => anyhow!(
                "the node at {place} is unknown; confirm its DID with its operator, then pass: \
                 --pin {node}"
            ),
            CallUrlError::ReadOnly { source, node } => {
                anyhow!("{source}; pin the node, so that it need not be recorded: --pin {node}")
            }
            error => error.into(),
        })
    })
}

/// Whether [`connect`] failed after the node's first reply, for lack of time.
pub(crate) fn has_stalled(failure: &Failure) -> bool {
    let Some(ChannelError::Connect { source, .. }) = failure.cause() else { return false };
    matches!(without_tunnel(source), ConnectError::Stalled { .. })
}

/// Returns the error of UDP if both transports failed.
fn without_tunnel(error: &ConnectError) -> &ConnectError {
    match error {
        ConnectError::Unreachable { udp, .. } => udp,
        error => error,
    }
}

fn explain(
    error: ChannelError,
    url: &Endpoint,
    pin: Option<Pin>,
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
        ChannelError::Connect { source, .. }
            if matches!(
                without_tunnel(source),
                ConnectError::TimedOut { .. } | ConnectError::Unanswered { .. }
            ) =>
        {
            anyhow!(
                "{address}: {error}. `cmtpd serve` starts a node and prints its address; a URL \
                 without a port means {}",
                binding::DEFAULT_PORT
            )
        }
        _ => anyhow::Error::from(error).context(address),
    }
}
