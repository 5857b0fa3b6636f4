//! Failures of a request on NATS.

use cmtp_server_store::refusal::{CallEnd, DEADLINE_EXCEEDED, Refusal};

/// The reason that a request got no reply from its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestFailure {
    /// Not sent: the connection is down.
    Down,
    /// Not sent: too many requests are in flight.
    Full,
    /// Not sent: the connection did not take the request in time.
    Stalled,
    /// Not sent: the message exceeds the server's limit of this many bytes.
    TooLarge(usize),
    /// Not sent: the server denied the subscription to the reply inbox.
    InboxDenied,
    /// The server denied permission to publish.
    Forbidden,
    /// The server denied permission to publish on the subject, but perhaps for another request.
    MaybeForbidden,
    /// The server reported that the subject has no subscribers.
    NoResponders,
    /// The connection was lost after the request may have been sent.
    ConnectionLost,
    /// The server denied the reply inbox after the request may have been sent.
    InboxLost,
    /// The deadline has passed.
    NoReply,
    /// The deadline has passed, after an acknowledgement that is not known to be from the service.
    OnlyAcknowledged,
    /// A chunk of a stream may have been dropped, for lack of room.
    Overflow,
    /// A stream has a message that may be a chunk, or an acknowledgement.
    AcknowledgedStream,
    /// A stream has a message after its end, or chunks from two clients.
    Mixed,
    /// The end of a stream does not state the number of chunks that have arrived.
    Miscounted,
}

impl RequestFailure {
    /// [NAT-37] Returns the error that is sent to the caller.
    pub(super) fn refusal(self, subject: &str, is_write: bool) -> Refusal {
        let end = |end: CallEnd, cause: &str| end.refusal(cause, is_write);
        match self {
            Self::Down => end(CallEnd::Undelivered, "the node is not connected to NATS"),
            Self::Full => end(CallEnd::Undelivered, "too many requests are waiting for services"),
            Self::Stalled => end(CallEnd::Undelivered, "NATS did not accept the request in time"),
            Self::TooLarge(max) => end(
                CallEnd::TooLarge,
                &format!(
                    "the request and its headers exceed the NATS payload limit of {max} bytes; the \
                     operator can raise max_payload, and then restart NATS or the node"
                ),
            ),
            Self::InboxDenied => end(
                CallEnd::Denied,
                "NATS does not let this node receive responses; its operator must allow the node's inbox",
            ),
            Self::Forbidden => end(CallEnd::Denied, FORBIDDEN),
            Self::MaybeForbidden => end(CallEnd::ReportedUndelivered, FORBIDDEN),
            // A wrong subject looks like a service that is down. The dispatch layer reveals it anyway.
            Self::NoResponders => end(
                CallEnd::Undelivered,
                &format!("no service is listening for this target; its subject is {subject}"),
            ),
            Self::ConnectionLost => {
                end(CallEnd::Lost, "the NATS connection was lost while the request was in flight")
            }
            Self::InboxLost => {
                end(CallEnd::Lost, "NATS denied the node's inbox while the request was in flight")
            }
            Self::NoReply => end(CallEnd::Late, DEADLINE_EXCEEDED),
            // `detail` is public, and the stream's name may be part of a withheld response.
            Self::OnlyAcknowledged => end(
                CallEnd::Late,
                "the only reply has the form of a JetStream acknowledgment, and may not be from the \
                 service; the operator finds the remedies in `cmtpd status`",
            ),
            Self::Overflow => end(
                CallEnd::Unusable,
                "the stream arrived faster than it was read; a service avoids that by sending each chunk as a request",
            ),
            Self::AcknowledgedStream => end(
                CallEnd::Unusable,
                "a message of the stream has the form of a JetStream acknowledgment; the operator must \
                 set no_ack in JetStream, or accept-acks = true on the route",
            ),
            Self::Mixed => end(
                CallEnd::Unusable,
                "the stream has a message after its end, or messages from two instances of the service",
            ),
            Self::Miscounted => end(
                CallEnd::Unusable,
                "the header cmtp-chunks of the stream's end is not the number of chunks that arrived: the \
                 service does not set it, a chunk was lost, or two instances of the service have replied",
            ),
        }
    }
}

const FORBIDDEN: &str =
    "NATS does not let this node publish to the service; its operator must allow the subject";
