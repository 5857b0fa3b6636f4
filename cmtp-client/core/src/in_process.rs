//! The types that a node shares with the front ends in its process, such as its HTTPS listener. See
//! `cmtp-spec/spec/33-shared-door.md`.
//!
//! Only `cmtpd` needs this module. It knows no HTTP server. Start from [`LocalRequest`] and [`SealedPart`].

mod error_log;
mod error_word;
mod request;
mod response;

pub use self::error_log::{ErrorLog, without_keys};
pub use self::error_word::ErrorWord;
pub use self::request::{CutCause, LocalHead, LocalRequest, Sender, SentId, UncheckedCaller};
pub use self::response::{JournalIndex, SealedPart};
pub use crate::message::input::{InputReceiver, InputSender, input_channel};
pub use crate::message::request::{attach_input, has_started_input};
pub use crate::message::trace_parent::TraceParent;
