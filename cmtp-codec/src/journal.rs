//! What a journal's files hold, as bytes and as types: `cmtp-spec/spec/17-journal.md`.
//!
//! A node writes it, its auditors read it. Nothing here opens a file.

mod commit;
mod erasure;
mod expiry;
mod message;
mod record;
mod scan;
mod sealers;

pub(crate) use crate::journal::commit::receipt;
pub use crate::journal::commit::{ALIGN, Commit, PREFIX, body_length, framed};
pub use crate::journal::erasure::{Degree, Erasure};
pub use crate::journal::expiry::{Expired, Expiry};
pub use crate::journal::message::{MessageReader, RecordError, read_links, redacted};
pub use crate::journal::record::{EncryptionKeys, Hidden, Record};
pub use crate::journal::scan::{Broken, Damage, HEADER, Scanned, header, is_unwritten, scan};
pub use crate::journal::sealers::Sealers;
pub(crate) use crate::journal::sealers::noted_list;

/// The former name of [`Record`].
#[deprecated(note = "it is `Record`")]
pub type Piece = Record;

/// The former name of [`RecordError`].
#[deprecated(note = "it is `RecordError`")]
pub type PieceError = RecordError;

/// The former name of [`EncryptionKeys`]: no alias, since none can make a value of a struct without field names.
#[doc(hidden)]
pub use crate::journal::record::EncryptionKeys as PieceKeys;
