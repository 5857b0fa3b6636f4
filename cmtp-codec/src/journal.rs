//! The journal's file format (`cmtp-spec/spec/17-journal.md`).
//!
//! A node writes the journal, and auditors read it. This module only encodes and decodes. It
//! performs no I/O.

mod api_keys;
mod base;
mod commit;
mod difference;
mod erasure;
mod expiry;
mod index_ranges;
mod masked;
mod message;
mod record;
mod repair;
mod scan;
mod sealers;

pub use crate::journal::api_keys::{ApiKeyChange, NotedApiKey};
pub use crate::journal::base::{Base, KeptSegment};
pub(crate) use crate::journal::commit::receipt;
pub use crate::journal::commit::{ALIGN, Commit, PREFIX, body_length, framed};
pub use crate::journal::difference::{Difference, RecordedSetting, SettingReader};
pub use crate::journal::erasure::{Degree, Erasure};
pub(crate) use crate::journal::expiry::BitSet;
pub use crate::journal::expiry::{Expired, Expiry};
pub use crate::journal::index_ranges::IndexRanges;
pub(crate) use crate::journal::masked::MaskedCheck;
pub use crate::journal::masked::{Masked, MaskedDigest, MaskedPart};
pub use crate::journal::message::{MessageReader, RecordError, read_links, read_shown, redacted};
pub use crate::journal::record::{EncryptionKeys, Hidden, Record};
pub use crate::journal::repair::{repair_commit, repair_from, scan_and_repair};
pub use crate::journal::scan::{Broken, Damage, HEADER, Scanned, header, is_unwritten, scan};
pub use crate::journal::sealers::Sealers;
pub(crate) use crate::journal::sealers::noted_list;
