//! Reasons for rejecting a request at admission.

use std::fmt;

use cmtp_spec::Status;

/// The reason that a service rejected a request at admission. The sender gets no further detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Rejection {
    /// The message is not an envelope with the layers of a request.
    Malformed,
    /// The request is for a node that the service does not serve.
    OtherNode,
    /// The request uses scheme `none`, which is not enabled.
    NotAuthenticated,
    /// The request's time differs from the local clock by more than five minutes.
    Clock,
    /// The sender is not one of the node's layer keys.
    OtherSender,
    /// The envelope's tag or an inner signature is invalid.
    BadTag,
    /// The request arrived on a different subject than it names.
    OtherSubject,
    /// The deadline has passed.
    Late,
    /// The request is a replay.
    Seen,
    /// The replay cache is full, or too many requests are waiting for keys.
    NoRoom,
    /// The request's keys could not be fetched from the node.
    NoKeys,
}

impl Rejection {
    /// All reasons.
    pub(crate) const ALL: [Self; 11] = [
        Self::Malformed,
        Self::OtherNode,
        Self::NotAuthenticated,
        Self::Clock,
        Self::OtherSender,
        Self::BadTag,
        Self::OtherSubject,
        Self::Late,
        Self::Seen,
        Self::NoRoom,
        Self::NoKeys,
    ];

    /// Returns the name used in metrics.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::OtherNode => "other-node",
            Self::NotAuthenticated => "not-authenticated",
            Self::Clock => "clock",
            Self::OtherSender => "other-sender",
            Self::BadTag => "bad-tag",
            Self::OtherSubject => "other-subject",
            Self::Late => "late",
            Self::Seen => "seen",
            Self::NoRoom => "no-room",
            Self::NoKeys => "no-keys",
        }
    }

    /// Returns the code of the NATS micro error that is sent (chapter 11, "A request at the
    /// service").
    pub(crate) const fn status(self) -> Status {
        match self {
            Self::Malformed => Status::BAD_REQUEST,
            Self::OtherNode
            | Self::NotAuthenticated
            | Self::Clock
            | Self::OtherSender
            | Self::BadTag
            | Self::OtherSubject => Status::TOKEN_INVALID,
            Self::Seen => Status::RUNNING,
            Self::NoRoom | Self::NoKeys => Status::UNAVAILABLE,
            Self::Late => Status::DEADLINE_EXCEEDED,
        }
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
