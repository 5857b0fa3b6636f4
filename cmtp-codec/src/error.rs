//! Decoding errors.

use cmtp_spec::CloseCode;

/// A decoding error and its byte offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("byte {offset}: {kind}")]
pub struct DecodeError {
    /// The kind of error.
    pub kind: DecodeErrorKind,
    /// Byte offset from the start of the stream or file.
    pub offset: u64,
}

/// The kind of a [`DecodeError`]. Each variant cites the violated rules of `cmtp-spec/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeErrorKind {
    /// A varint is not minimally encoded (CNV-1).
    #[error("a varint is not in its shortest form")]
    NotMinimal,
    /// A timestamp is 2^62 or more (CNV-2).
    #[error("a timestamp is 2^62 microseconds or more")]
    TimeTooLarge,
    /// The payload is truncated (FRM-1).
    #[error("the frame's payload is truncated")]
    PayloadTooShort,
    /// The payload has trailing bytes (FRM-1).
    #[error("the frame's payload has trailing bytes")]
    PayloadTooLong,
    /// A frame has an unknown critical type (FRM-3).
    #[error("unknown critical frame (even type)")]
    UnknownFrame,
    /// A SEAL item has an unknown critical type (FRM-13).
    #[error("unknown critical SEAL item (even type)")]
    UnknownItem,
    /// The number of unknown frames exceeds `unknown-frames-max` (FRM-4).
    #[error("too many unknown frames")]
    TooManyUnknown,
    /// A frame is not allowed at this position (FRM-5, FRM-7, FRM-8, FRM-9, QUI-9, QUI-15, QUI-19).
    #[error("unexpected frame")]
    Unexpected,
    /// A `form` value is neither 0 nor 1 (FRM-6, FRM-9, FRM-18).
    #[error("the form byte is neither 0 nor 1")]
    UnknownForm,
    /// A field or body is withheld on a request stream (FRM-6, FRM-9).
    #[error("a field or body is withheld on a request stream")]
    WithheldOnStream,
    /// A BODY frame is empty (FRM-8).
    #[error("empty BODY frame")]
    EmptyBodyFrame,
    /// SEAL items are out of order (FRM-12).
    #[error("SEAL items are not in ascending order")]
    ItemOrder,
    /// A SEAL or INTERIM has an invalid combination of items (FRM-14).
    #[error("a SEAL needs exactly one of r0 and unlogged; INTERIM needs r0 alone")]
    SealItems,
    /// A SEAL item has an invalid payload (FRM-15).
    #[error(
        "a SEAL item that must be empty has a payload, or `heads` does not have one hash per \
         layer"
    )]
    ItemPayload,
    /// A SEAL item is not allowed on this stream or in a file (FRM-16, STO-2).
    #[error("unexpected SEAL item")]
    ItemPlace,
    /// The `body-unread` item contradicts the flag on layer 0 (FRM-17).
    #[error("the SEAL item body-unread and the flag of layer 0 disagree")]
    BodyUnread,
    /// An AUTH frame has an empty token (FRM-18).
    #[error("the AUTH frame has an empty token")]
    EmptyToken,
    /// SETTINGS identifiers are out of order (FRM-19).
    #[error("SETTINGS identifiers are not in ascending order")]
    SettingsOrder,
    /// A layer has undefined flag bits (LAY-1).
    #[error("unknown layer flags for version 0")]
    UnknownFlags,
    /// A layer's flags conflict with each other or with the layer (LAY-2, LAY-3, FRM-11, HSH-4).
    #[error("the layer's flags conflict with each other or are not allowed on this layer")]
    FlagsDisagree,
    /// Layer 0 is not an origin with status 0, or a later layer is an origin (LAY-4).
    #[error("layer 0 must be an origin with status 0, and no other layer may be an origin")]
    OriginPlace,
    /// A step does not fit in 16 bits (LAY-10).
    #[error("the step exceeds 65535")]
    StepTooLarge,
    /// A status exceeds `status-max` (LAY-5).
    #[error("the status exceeds 999")]
    StatusTooLarge,
    /// The origin lacks a required field (LAY-8).
    #[error("the origin lacks message-id, audience, target or not-after")]
    OriginFields,
    /// A field name is empty or contains an invalid byte (FLD-1).
    #[error("a field name is empty or has a byte that is not a lower-case token character")]
    BadName,
    /// A name from the static table is sent as a literal (FLD-2).
    #[error("a field name from the static table is sent as a literal")]
    LiteralHasNumber,
    /// A field index is not in the static table (FLD-2).
    #[error("the field number is not in the static table")]
    UnknownIndex,
    /// One of CMTP's own fields is repeated in a layer (FLD-4).
    #[error("duplicate CMTP field")]
    RepeatedField,
    /// One of CMTP's own fields is in the wrong list, public or private (FLD-5).
    #[error("a CMTP field is public but must be private, or the reverse")]
    FieldClass,
    /// One of CMTP's own fields has a value of the wrong kind (FLD-6).
    #[error("a CMTP field has a value of the wrong kind")]
    FieldValue,
    /// A key list is empty or out of order (RCP-1, RCP-12).
    #[error("the key list is empty or not in ascending order")]
    KeyOrder,
    /// A CHECKPOINT frame is malformed (FRM-20).
    #[error("the CHECKPOINT frame is not a consistency proof followed by a checkpoint")]
    Checkpoint,
    /// R0's first index contradicts its journal mode (RCP-3).
    #[error("R0's index contradicts its journal mode")]
    ReceiptIndex,
    /// R0's entry type does not match the kind of seal (RCP-14).
    #[error("R0's entry type does not match the kind of seal")]
    ReceiptType,
    /// R0's `async` entry flag contradicts its journal mode (RCP-14).
    #[error("R0's `async` entry flag contradicts its journal mode")]
    ReceiptFlags,
    /// R0's offset is outside its commit, or the commit is empty (RCP-13).
    #[error("R0's offset is outside its commit")]
    ReceiptPlace,
    /// R0's log origin is empty or contains an invalid character (RCP-13).
    #[error("R0's log origin is empty or has an invalid character")]
    LogOrigin,
    /// A length or count exceeds its limit (CNV-4, FRM-4, LIM-1, LIM-2, LAY-7, RCP-6, RCP-12,
    /// STO-4).
    #[error("a length or count exceeds its limit")]
    LimitExceeded,
    /// The input ends in the middle of a message (QUI-18, STO-1).
    #[error("the message is truncated")]
    EndsEarly,
    /// Data follows the SEAL (QUI-19, STO-1).
    #[error("unexpected bytes after the SEAL")]
    AfterSeal,
    /// A CREDIT frame allows no bytes (DUP-5).
    #[error("a CREDIT frame of 0 bytes")]
    EmptyCredit,
    /// A stored file has version 1 without a duplex call, or input without that version (DUP-12).
    #[error("the file's version does not match its layers")]
    WrongVersion,
    /// A stored file contains an unknown frame (STO-2).
    #[error("unknown frame type in a stored file")]
    UnknownInFile,
    /// A stored body has a partial BODY frame before its last one (STO-3).
    #[error("the body is not split into full BODY frames")]
    BodyCuts,
    /// A stored file does not start with the magic bytes (STO-10).
    #[error(
        "not a stored CMTP message: it does not begin with the magic bytes 89 43 4d 54 50 0d 0a 1a"
    )]
    BadMagic,
    /// An envelope has an unsupported version (NAT-10).
    #[error("unsupported envelope version; expected 0")]
    EnvelopeVersion,
    /// An envelope has an unknown or unexpected kind (NAT-10).
    #[error("unknown or unexpected envelope kind")]
    EnvelopeKind,
    /// An envelope has a scheme that is invalid for its kind (NAT-10).
    #[error("the envelope's scheme is invalid for its kind")]
    EnvelopeScheme,
    /// An envelope has a key ID that must be zero but is not (NAT-10).
    #[error("the envelope has a key ID, but its scheme uses none")]
    EnvelopeKeyId,
    /// An envelope's layers do not match its kind or sender (NAT-11, NAT-12).
    #[error("the envelope's layers do not match its kind or sender")]
    EnvelopeLayers,
    /// A core or stored file has an unsupported version (FRM-11, STO-6).
    #[error("unsupported version of the stored form; expected 0")]
    UnknownVersion,
}

impl DecodeErrorKind {
    /// Returns the close code that reports this error to the peer.
    pub const fn close_code(self) -> CloseCode {
        match self {
            Self::UnknownFrame | Self::UnknownItem => CloseCode::UNKNOWN_CRITICAL,
            Self::TooManyUnknown | Self::LimitExceeded => CloseCode::LIMIT_EXCEEDED,
            Self::Unexpected | Self::AfterSeal => CloseCode::UNEXPECTED,
            Self::SettingsOrder => CloseCode::SETTINGS,
            _ => CloseCode::MALFORMED,
        }
    }

    pub(crate) const fn at(self, offset: u64) -> DecodeError {
        DecodeError { kind: self, offset }
    }
}
