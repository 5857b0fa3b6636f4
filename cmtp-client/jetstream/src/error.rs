//! The errors that stop a bridge, and those after which it tries again.

use std::fmt::Display;

use cmtp_base::program::StopSignal;
use cmtp_bus::{BusUrl, BusUrlError};
use cmtp_client_core::{Answer, ChannelError, EventsError};
use cmtp_codec::display::printable;
use cmtp_codec::{DecodeErrorKind, FqmnError};

/// The reason that a bridge stopped. The messages name the options of `cmtp jetstream`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each message explains its variant's fields")]
pub enum BridgeError {
    /// A signal has stopped an import.
    #[error("stopped by {0}")]
    Signal(StopSignal),
    /// A connection or a read got no response from the node.
    #[error(transparent)]
    Read(ChannelError),
    /// A write got no response from the node, and so may have taken effect.
    #[error(transparent)]
    Write(ChannelError),
    /// The node rejected a request.
    #[error("{}", .0.detail().unwrap_or("the node rejected the request"))]
    Rejected(Box<Answer>),
    /// The subscription to the channel failed.
    #[error(transparent)]
    Events(EventsError),
    /// The target of the node's checkpoint is malformed.
    #[error("the target is invalid")]
    InvalidTarget(#[source] FqmnError),
    /// The node's checkpoint is malformed.
    #[error("the node's checkpoint is invalid")]
    InvalidCheckpoint,
    /// The URL of the NATS server is malformed.
    #[error("--bus")]
    InvalidBus(#[source] BusUrlError),
    /// The NATS server is unreachable, or has rejected the credentials.
    #[error("can't connect to NATS at {url}")]
    Connect { url: BusUrl, source: async_nats::ConnectError },
    /// JetStream does not list its streams.
    #[error(
        "can't look up the stream of {subject}: {cause}; start nats-server with -js, and check --domain"
    )]
    Lookup { subject: String, cause: String },
    /// No stream has the subject.
    #[error("no stream has the subject {subject}; create one: nats stream add")]
    NoStream { subject: String },
    /// More than one stream has the subject.
    #[error(
        "several streams have subjects that match {subject}: {streams}; run one import for each, with --stream NAME"
    )]
    SeveralStreams { subject: String, streams: String },
    /// The named stream can't be read.
    #[error("--stream {stream}: {cause}; list the streams: nats stream ls")]
    UnknownStream { stream: String, cause: String },
    /// The named stream never gets a message of the subject.
    #[error("--stream {stream} has no subject that matches {subject}; it has {has}")]
    WrongStream { stream: String, subject: String, has: String },
    /// Something else has published on an export's subject.
    #[error(
        "the last message of {subject} is not from this channel of this node; choose a subject of its own"
    )]
    ForeignMessage { subject: String },
    /// The stream's retention would remove the message from which an export resumes.
    #[error(
        "the stream of {subject} removes consumed messages (retention workqueue or interest), so a restart can't find \
         the last exported event; use a stream with retention limits, or pass --from NUMBER at each start"
    )]
    Retention { subject: String },
    /// The stream may have discarded the message from which an export resumes.
    #[error(
        "the stream has discarded messages and has none of {subject}, so the last exported event is unknown; pass \
         --from NUMBER for one start"
    )]
    Discarded { subject: String },
    /// The node has lost events that were exported.
    #[error(
        "{subject} has events that the node no longer has, so it was probably restored from a backup; export to a new \
         subject, or purge this one and pass --from NUMBER. The node says: {detail}"
    )]
    Diverged { subject: String, detail: String },
    /// An import without a consumer might publish messages a second time.
    #[error(
        "stream {stream} has no consumer for this import, and {cause}, so its messages may be published already. \
         Start import once with --from and the first sequence that the channel lacks, or with --from 1 for all"
    )]
    MayRepeat { stream: String, cause: &'static str },
    /// An import might lose or repeat messages if it continued.
    #[error(
        "{cause}; import has read stream {stream} up to sequence {position}. Find the first message that the channel lacks, \
         run `nats consumer rm {stream} {consumer}`, and start import with --from SEQUENCE"
    )]
    CannotResume { cause: &'static str, stream: String, consumer: String, position: u64 },
    /// The NATS server is too old for an import.
    #[error("the consumer has no metadata; nats-server 2.10 or later is required")]
    NoMetadata,
    /// A delivery lacks JetStream's metadata.
    #[error("a message is not from JetStream: {cause}")]
    NotJetStream { cause: String },
    /// A message's subject is not a valid key for an event.
    #[error(transparent)]
    InvalidKey(DecodeErrorKind),
}

/// The reason that one attempt to copy ended.
pub(crate) enum Halt {
    /// A NATS error, which is retried.
    Nats(String),
    Fatal(BridgeError),
}

impl Halt {
    pub(crate) fn nats(error: impl Display) -> Self {
        Self::Nats(printable(&error.to_string()))
    }
}

impl From<BridgeError> for Halt {
    fn from(error: BridgeError) -> Self {
        Self::Fatal(error)
    }
}
