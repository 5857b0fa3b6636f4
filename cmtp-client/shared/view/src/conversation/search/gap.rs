//! The reasons why a search may have missed text.

use std::fmt;

use crate::body_text::TextGap;

/// The reason why a message was not fully searched. It is displayed as a clause that is safe for a
/// terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SearchGap {
    /// The message lacks a body or a field that was sent. All that it has was searched.
    Withheld,
    /// A masked part has no text, but the root key opens its original.
    Encrypted,
    /// A compressed body is stored in clear, but may have a secret that can't be masked in its text.
    Unmaskable,
    /// A body was not fully decoded.
    Body(TextGap),
    /// A body has a file that compresses its own text.
    PackedFile,
    /// A body has an image or a recording, of which only the metadata was searched.
    Media,
    /// A body has a file in Base64, or among binary data such as Protobuf.
    EmbeddedFile,
    /// A body is neither text nor of a format whose strings can be searched.
    Binary,
    /// A body is text, but not in UTF-8 and without the name of its charset.
    UnstatedCharset,
    /// A body has a part in quoted-printable or Base64, as an email has.
    TransferEncoding,
    /// A WebSocket or gRPC message is compressed in an unknown way.
    CompressedMessage,
    /// The search was told to [release](crate::TextSearch::release) a body before its end.
    Crowded,
    /// A record of the message can't be decrypted.
    Unreadable,
    /// The text is in the name or the attributes of the sender, and so in each of their calls.
    InUser,
    /// The message decodes to more bytes than the search may read.
    OverBudget,
    /// The text is only within a longer word, which an erasure must neither select nor overlook.
    InWord,
    /// The text is in binary data, markup, an event or a path, where the start or end of its word is unknown.
    UnclearWord,
    /// Escapes or Base64 are nested too deeply, or Base64 has a file or compressed data that was not fully read.
    Layers,
}

impl SearchGap {
    /// Stores this gap unless there is one already. A gap in stored bytes replaces
    /// [`Self::Withheld`], because it also matters to an erasure. Any other replaces [`Self::InWord`].
    pub fn note(self, gap: &mut Option<Self>) {
        let replaces_word = *gap == Some(Self::InWord) && self != Self::Withheld;
        if replaces_word || matches!(gap, None | Some(Self::Withheld)) {
            *gap = Some(self);
        }
    }
}

impl fmt::Display for SearchGap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Withheld => "a body, query or header was not recorded, or only its hash",
            Self::Encrypted => "a masked part is stored only encrypted; read it with `cmtpd unmask`",
            Self::Unmaskable => "a compressed body has a secret, or is too large to check for one",
            Self::Body(gap) => return write!(f, "a body was not fully read, because {gap}"),
            Self::PackedFile => "a body has a PDF, ZIP or other compressed file",
            Self::Media => "a body has an image, audio or video",
            Self::EmbeddedFile => "a body contains a file, such as an image in Base64",
            Self::Binary => "a body has binary data of an unknown format",
            Self::UnstatedCharset => "a body is not in UTF-8, and does not state its charset",
            Self::TransferEncoding => "a body has a part in quoted-printable or Base64",
            Self::CompressedMessage => "a message is compressed in an unknown way",
            Self::Crowded => "too many large calls were open at the same time",
            Self::InUser => {
                "the text is only in the sender's name, groups or attributes; select such calls with --user or --caller"
            }
            Self::OverBudget => {
                "its content decodes to more than this search reads of one call; use `cmtp audit search`"
            }
            Self::InWord => {
                "the text is only within a longer word, which may be someone else's; --within-words selects such calls"
            }
            Self::UnclearWord => "binary data, markup, an event or a path has the text, but perhaps within a longer word or URL",
            Self::Layers => "escapes or Base64 are nested too deeply, or have a file or compressed data that was not fully read",
            Self::Unreadable => "a part can't be decrypted",
        })
    }
}
