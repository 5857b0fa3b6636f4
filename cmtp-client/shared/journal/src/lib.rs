//! Reads the files of a journal (`cmtp-spec/spec/17-journal.md`), for the node and for auditors.
//!
//! A node may be writing to the files meanwhile. Damage is not an error: a reader returns a [`Gap`] for it,
//! and continues with the next intact commit. This crate writes nothing, and verifies no signature.
//! Applications use it through `cmtp-client`.
//!
//! Start from [`Reader`], or from [`SegmentReader`] and [`WalFile`] for one file.

pub mod base;
pub mod catalog;
mod damage;
mod directory;
mod erased;
pub mod files;
mod gap;
mod input;
pub mod offsets;
mod open_messages;
mod outline;
mod period;
mod reader;
pub mod removals;
mod segment;
mod wal;

pub use crate::damage::{Cause, DamagedFile};
pub use crate::directory::Directory;
pub use crate::erased::ErasedEntries;
pub use crate::gap::{Gap, Item, LOST_KEYS, Remains, unsigned};
pub use crate::open_messages::OpenMessages;
pub use crate::outline::Outline;
pub use crate::reader::{ReadError, Reader, Step};
pub use crate::segment::{KeySource, SegmentReader};
pub use crate::wal::WalFile;

/// An entry in the encoding that is hashed.
pub type EntryBytes = [u8; cmtp_codec::Entry::LENGTH];
