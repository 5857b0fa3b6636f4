//! Encoding, decoding and verification of CMTP messages.
//!
//! A message is a hash chain of [`Layer`]s, one per processing step, closed by a [`Seal`]. This
//! example builds a message, parses it and verifies it:
//!
//! ```
//! use cmtp_codec::*;
//! use cmtp_spec::{EntryFlags, EntryType, FieldIndex, JournalMode, Opcode, Status, Step};
//!
//! // A real peer chooses its key, its salts and each ID at random.
//! let caller = SigningKey::from_seed(&[1; 32])?;
//! let node = SigningKey::from_seed(&[2; 32])?;
//! let id = 0x01a0c435_f000_7000_8000_000000000001_u128.to_be_bytes(); // a UUIDv7
//! let time = 1_790_000_000_000_000; // microseconds since 1970
//!
//! // The caller signs its request, and the node appends a layer for each step.
//! let mut origin = Layer::new(Step::ORIGIN, caller.public(), time, Salt([1; 16]))
//!     .with_public(Field::bytes(FieldIndex::MESSAGE_ID, id.to_vec()))
//!     .with_public(Field::key(FieldIndex::AUDIENCE, node.public()))
//!     .with_public(Field::bytes(FieldIndex::TARGET, "0xS:shop:price"))
//!     .with_public(Field::number(FieldIndex::NOT_AFTER, time + 30_000_000));
//! let admit = Layer::new(Step::ADMIT, node.public(), time, Salt([2; 16]));
//! let serve = Layer::new(Step::SERVE, node.public(), time, Salt([3; 16]))
//!     .with_status(Status::OK)
//!     .with_body(Salt([4; 16]), "12 EUR");
//! let mut chain = Chain::default();
//! chain.append_signed(&mut origin, &caller)?;
//! chain.append(&admit)?;
//! chain.append(&serve)?;
//!
//! // The node seals the chain, and signs a receipt for it.
//! let mut seal = Seal::new(node.public(), chain.seal(&node.public()));
//! let entry = Entry {
//!     entry_type: EntryType::EXCHANGE, opcode: Opcode::S, flags: EntryFlags(0),
//!     status: Status::OK, layers: chain.length(), time, message_id: id, seal: seal.hash,
//! };
//! let statement = Statement {
//!     log_origin: "example/log".into(), first_index: Some(0), count: 1, root: entry.leaf(),
//!     mode: JournalMode::WAL, time, merge_delay: 0,
//! };
//! seal.receipt = Some(Receipt {
//!     signature: statement.sign(&node), statement, entry_type: entry.entry_type,
//!     opcode: entry.opcode, entry_flags: entry.flags, message_id: id, offset: 0, path: vec![],
//! });
//! seal.keys = Some(KeyList::sign_single(&node));
//! let links = [origin, admit, serve].map(Link::Layer).into();
//! let mut file = Message { links, interims: vec![], seal }.to_stored().to_vec();
//!
//! // Anyone who knows the node's public key can parse and verify the file.
//! let replay = Unverified::from_stored(file.clone())?.verify(Some(&node.public()))?;
//! assert_eq!(replay.verdict, Verdict::Authentic);
//!
//! // With another price, verification fails.
//! let price = file.windows(6).position(|bytes| bytes == b"12 EUR").unwrap();
//! file[price] = b'9';
//! assert!(Unverified::from_stored(file)?.verify(Some(&node.public())).is_err());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A real admit layer also binds the request to its token and connection, as in `examples/make.rs`.
//!
//! This crate is sans-IO. It uses no sockets, files, tasks or clocks: the caller supplies bytes and
//! timestamps, and receives values. It also makes no access decisions, which are left to the node.
//!
//! # Entry points
//!
//! - **Decoding.** A [`FrameReader`] splits a byte stream into [`Frame`]s, and an [`Assembler`]
//!   combines them into layers and seals.
//! - **Encoding.** Build a [`Layer`] and append it to a [`Chain`], which hashes it, optionally
//!   signs it, and computes the seal hash.
//! - **Verification.** An [`Unverified`] [`Message`] becomes a [`Verified`] [`Replay`] with a
//!   [`Verdict`]. A [`Verifier`] does the same incrementally, as the parts of a message arrive.
//! - **Targets and tokens.** An [`Fqmn`] names a target, and [`token`] parses the caller's JWT.
//! - **NATS.** An [`Envelope`] carries a [`BusRequest`] to a service and a [`BusAnswer`] back.
//!
//! # Notation
//!
//! IDs such as `[FRM-3]` cite rules in `cmtp-spec/spec/`. The documentation also uses the
//! specification's symbols:
//!
//! | Symbol | Meaning |
//! |---|---|
//! | P, R, B | the hashes of a layer's public fields, of all its fields, and of its body |
//! | L | a layer's hash. The last L of a chain is its *head* |
//! | F | the final seal hash |
//! | R0 | the node's signed [`Receipt`] for a message |
//! | R1 | a [`LogProof`](log::LogProof) that the message's [`Entry`] is in the node's log |
//! | R2 | an R1 whose checkpoint is cosigned by witnesses |
//!
//! # WebAssembly
//!
//! The `wasm32` build omits journals, audits, batches, teams, tokens, NATS envelopes and identity
//! roots.

mod assemble;
#[cfg(not(target_arch = "wasm32"))]
pub mod audit;
#[cfg(not(target_arch = "wasm32"))]
pub mod batch;
pub mod bit_flip;
mod body;
mod chain;
pub mod claim;
mod core;
mod crypto;
mod cursor;
#[cfg(not(target_arch = "wasm32"))]
mod envelope;
mod error;
mod field;
pub mod fleet;
mod fqmn;
mod frame;
mod framing;
pub mod hash;
pub mod http;
#[cfg(not(target_arch = "wasm32"))]
pub mod inline;
pub mod input;
#[cfg(not(target_arch = "wasm32"))]
pub mod journal;
mod key;
mod keylist;
mod layer;
pub mod log;
pub mod merkle;
pub mod mesh;
mod message;
pub mod object;
mod pattern;
#[cfg(not(target_arch = "wasm32"))]
mod persona;
mod policies;
mod process;
mod receipt;
mod recovery;
mod redact;
mod refusal;
mod revocation;
mod seal;
pub mod session;
pub mod stamp;
mod stored;
mod subject;
#[cfg(not(target_arch = "wasm32"))]
pub mod team;
#[cfg(test)]
mod tests;
#[cfg(not(target_arch = "wasm32"))]
pub mod token;
mod trust;
pub mod values;
pub mod varint;
mod verify;

pub use crate::assemble::{Assembler, Part, Source};
pub use crate::body::{Body, End};
pub use crate::chain::{Chain, Link, LinkError};
pub use crate::core::{Core, RedactedLayer};
#[cfg(not(target_arch = "wasm32"))]
pub use crate::envelope::{
    AnsweredKeys, Ask, AskError, Asked, BusAnswer, BusRequest, Envelope, EnvelopeError, KeyId,
    KeysError, MacKey, Proof, SealedKeys, Tag,
};
pub use crate::error::{DecodeError, DecodeErrorKind};
pub use crate::field::{Field, Name, Private};
pub use crate::fqmn::{Element, Fqmn, FqmnError, FqmnErrorKind, encode_segment};
pub use crate::frame::{Auth, Frame, FrameReader};
pub use crate::hash::{Digest, Salt};
#[cfg(not(target_arch = "wasm32"))]
pub use crate::key::PrecomputedKey;
pub use crate::key::{DidError, PublicKey, Signature, SignatureError, SigningKey};
pub use crate::keylist::{KeyList, KeyStatus, ListedKey, Mark};
pub use crate::layer::Layer;
pub use crate::message::{
    Deviation, Fault, Grade, Invalid, LogInclusion, Message, Place, ProcessVerdict, Replay, Verdict,
};
pub use crate::pattern::{NotCovered, Pattern, PatternError, Scope, TooManyPatterns};
#[cfg(not(target_arch = "wasm32"))]
pub use crate::persona::{Root, WordsError};
pub use crate::policies::{PolicyFiles, PolicyFilesError, PolicyName};
pub use crate::process::{
    BecameWrite, EffectFields, Expected, ProcessError, StepTaken, check_process, check_resolved,
    check_served_process, message_status,
};
pub use crate::receipt::{Entry, KnownStatements, Receipt, ReceiptError, Statement};
pub use crate::recovery::RecoveryCommitment;
pub use crate::redact::Withheld;
pub use crate::refusal::refusal_fields;
pub use crate::revocation::{Revocation, RevocationError};
pub use crate::seal::Seal;
pub use crate::stored::{StoredError, StoredHeader, without_unknown_parts};
pub use crate::subject::{SubjectError, SubjectTooLong, check_subject, subject};
pub use crate::trust::{Unverified, Verified};
pub use crate::varint::MAX as VARINT_MAX;
pub use crate::verify::{Judgement, Verifier};
