//! Exchanges with a node in the same process. See `cmtp-spec/spec/33-shared-door.md`.
//!
//! The node passes its response as layers. They are not verified, because the node has just made them.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use axum::http::StatusCode;
use bytes::Bytes;
use cmtp_base::clock;
use cmtp_client_core::in_process::{
    CutCause, JournalIndex, LocalHead, LocalRequest, SealedPart, Sender,
};
use cmtp_client_core::{Identity, PreparedRequest, Request};
use cmtp_codec::http::{ApiName, Secrets};
use cmtp_codec::{Chain, KeyList, Layer, Link, Message, PublicKey, RedactedLayer};
use cmtp_spec::{JournalMode, Step};
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::backend::frames::FrameWriter;
use crate::backend::relay::{Relay, unsent};
use crate::backend::routes::Route;
use crate::problem::Problem;

/// The node that a [`Gateway`](crate::Gateway) runs in. Only `cmtpd` implements it.
pub trait LocalNode: Debug + Send + Sync {
    /// Returns the route of an API, as the node would list it for a door.
    ///
    /// # Errors
    /// The node does not serve that API now.
    fn route(&self, api: &ApiName) -> Result<Arc<Route>, Problem>;

    /// Returns the limit for a request body in bytes.
    ///
    /// # Errors
    /// The node cannot record an exchange now.
    fn body_max(&self) -> Result<u64, Problem>;

    /// Decides whether to read the body of a request.
    ///
    /// # Errors
    /// The policies or the route reject the request, and the body may be large.
    fn screen(&self, head: LocalHead<'_>) -> Result<(), Problem>;

    /// Returns the identity that signs requests, and the node's DID.
    ///
    /// # Errors
    /// The node does not serve now.
    fn signer(&self) -> Result<(Arc<Identity>, PublicKey), Problem>;

    /// Returns the node's key list, once it has served a request.
    fn key_list(&self) -> Option<KeyList>;

    /// Returns the future that executes a request once. It must be polled to its end, and fails if the
    /// response gets no final seal.
    fn execute(&self, request: LocalRequest) -> BoxFuture<'static, Result<(), Problem>>;
}

/// [DOR-36] The sides of an anonymous call that have a password or a token.
#[derive(Clone, Copy, Debug)]
pub struct SecretSides {
    /// Whether the query or the body has one.
    pub request: bool,
    /// Whether the body has one.
    pub response: bool,
}

/// A streamed response. Dropping it ends the stream.
pub(crate) struct LocalStream {
    reader: SealedPartReader,
    pub(crate) head: Option<Layer>,
    pub(crate) secrets: Secrets,
    pub(crate) index: Option<JournalIndex>,
    pub(crate) stop: CancellationToken,
    pub(crate) cut_cause: CutCause,
    pub(crate) last_segment: Option<Layer>,
    /// The bodies that have arrived, and have not been read.
    bodies: VecDeque<Bytes>,
    is_over: bool,
}

/// Runs an exchange, and receives its response.
struct SealedPartReader {
    /// `None` once the exchange has ended, or has a task of its own.
    running: Option<BoxFuture<'static, Result<(), Problem>>>,
    is_write: bool,
    parts: mpsc::Receiver<SealedPart>,
    /// The chain over the layers so far. Only debug builds extend it.
    chain: Chain,
    frames: Option<FrameWriter>,
}

/// Builds the origin of a request whose body has `bytes`.
pub(crate) async fn prepare(
    node: &dyn LocalNode,
    request: Request,
    bytes: usize,
) -> Result<(PreparedRequest, Arc<Identity>), Problem> {
    let (identity, audience) = node.signer()?;
    // [DOR-21] Any other mode could lose the only proof.
    let prepare = move || {
        let prepared = request.journal(JournalMode::WAL).prepare(&identity, audience, clock::now());
        prepared.map(|prepared| (prepared, identity))
    };
    let prepared = match bytes <= HASHED_IN_PLACE_MAX {
        true => prepare(),
        false => tokio::task::spawn_blocking(prepare)
            .await
            .map_err(|_stopped| Problem::unavailable("the node is stopping"))?,
    };
    prepared.map_err(|error| Problem::from_error(&error.into(), false))
}

/// A response whose head has arrived.
pub(crate) enum LocalResponse {
    /// The message has no input layers. The bytes are its frames, if the user wants them.
    Complete(Box<(Message, Secrets)>, Option<JournalIndex>, Bytes),
    Streamed(Box<LocalStream>),
}

/// Executes a request, and waits for the head of its response.
pub(crate) async fn call(
    node: &Arc<dyn LocalNode>,
    relay: &Relay,
    sender: Sender,
) -> Result<LocalResponse, Problem> {
    let stop = relay.departure.clone().unwrap_or_default();
    if stop.is_cancelled() {
        return Err(unsent());
    }
    let (parts, receiver) = mpsc::channel(1);
    let cut_cause = relay.cut_cause.clone();
    let request = LocalRequest::new(&relay.request, sender, parts, stop.clone(), cut_cause.clone());
    let frames = request.sender.wants_frames.then(|| {
        let node = Arc::clone(node);
        FrameWriter::new(move || node.key_list(), Arc::clone(&request.origin))
    });
    let chain = request.chain;
    let signature = request.origin.signature;
    let mut reader = SealedPartReader {
        running: Some(node.execute(request)),
        is_write: relay.is_write,
        parts: receiver,
        chain,
        frames,
    };
    let mut head = reader.next().await?;
    let index = JournalIndex::of(&head.seal);
    // The input of a duplex call may be sealed before the service responds.
    while !head.is_final && !head.links.iter().any(|link| link.step() == Step::SERVE) {
        let mut earlier = head.links;
        head = reader.next().await?;
        earlier.append(&mut head.links);
        head.links = earlier;
    }
    let SealedPart { mut links, secrets, seal, is_final } = head;
    let frames = reader.frames.as_mut().map(FrameWriter::take);
    if is_final {
        // The HTTP response needs nothing of the origin but its place.
        if let Some(&core) = chain.core() {
            links.insert(0, Link::Core(RedactedLayer { core, signature }));
        }
        let message = Message { links, interims: Vec::new(), seal: *seal };
        return Ok(LocalResponse::Complete(
            Box::new((message, secrets)),
            index,
            frames.unwrap_or_default(),
        ));
    }
    reader.detach();
    let layers = || links.iter().filter_map(Link::layer);
    Ok(LocalResponse::Streamed(Box::new(LocalStream {
        reader,
        head: layers().find(|layer| layer.step == Step::SERVE).cloned(),
        secrets,
        index,
        stop,
        cut_cause,
        last_segment: None,
        bodies: frames.map_or_else(|| layers().filter_map(body_of).collect(), |it| [it].into()),
        is_over: false,
    })))
}

impl LocalStream {
    /// Returns whether its bytes are frames, and not the API's body.
    pub(crate) const fn is_framed(&self) -> bool {
        self.reader.frames.is_some()
    }

    /// Returns the next bytes, or `None` after the final seal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        while self.bodies.is_empty() && !self.is_over {
            let SealedPart { links, is_final, .. } = self.reader.next().await?;
            let is_framed = self.is_framed();
            self.bodies.extend(self.reader.frames.as_mut().map(FrameWriter::take));
            for link in links {
                if let Link::Layer(layer @ Layer { step: Step::SEGMENT, .. }) = link {
                    if !is_framed {
                        self.bodies.extend(body_of(&layer));
                    }
                    self.last_segment = Some(layer);
                }
            }
            self.is_over = is_final;
        }
        Ok(self.bodies.pop_front())
    }
}

impl SealedPartReader {
    /// Returns the next part, without its input layers. Cancel safe.
    async fn next(&mut self) -> Result<SealedPart, Problem> {
        let mut part = self.receive().await?.ok_or_else(|| {
            Problem::new(StatusCode::INTERNAL_SERVER_ERROR, NO_SEAL)
                .with_unknown_outcome(self.is_write)
        })?;
        debug_assert!(self.is_proved(&part), "the response differs from its proof");
        if let Some(frames) = &mut self.frames {
            frames.write(&part.links, &part.seal, part.is_final);
        }
        part.links.retain(|link| link.step() != Step::INPUT);
        Ok(part)
    }

    /// Extends the chain, and returns whether the part's seal covers exactly its layers.
    fn is_proved(&mut self, SealedPart { links, seal, is_final, .. }: &SealedPart) -> bool {
        let hash = if *is_final { Chain::seal } else { Chain::interim_seal };
        links.iter().all(|link| self.chain.push(link).is_ok())
            && hash(&self.chain, &seal.key) == seal.hash
    }

    /// Drives the exchange until it sends a part. That needs no task, and so no further wake-up.
    async fn receive(&mut self) -> Result<Option<SealedPart>, Problem> {
        poll_fn(|context| {
            if let Some(running) = &mut self.running {
                let Poll::Ready(result) = running.as_mut().poll(context) else {
                    return match self.parts.try_recv() {
                        Ok(part) => Poll::Ready(Ok(Some(part))),
                        Err(_none_yet) => Poll::Pending,
                    };
                };
                self.running = None;
                result?;
            }
            self.parts.poll_recv(context).map(Ok)
        })
        .await
    }

    /// Lets the exchange continue in a task of its own.
    fn detach(&mut self) {
        if let Some(running) = self.running.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(running);
        }
    }
}

impl Drop for SealedPartReader {
    fn drop(&mut self) {
        // [JRN-2] A started exchange runs to its end, even if the client has left.
        self.parts.close();
        self.detach();
    }
}

fn body_of(layer: &Layer) -> Option<Bytes> {
    layer.data().filter(|data| !data.is_empty()).cloned()
}

const NO_SEAL: &str = "the response ended without a seal";
/// Hashing more bytes would delay the thread's other requests by over a millisecond.
const HASHED_IN_PLACE_MAX: usize = 256 << 10;
