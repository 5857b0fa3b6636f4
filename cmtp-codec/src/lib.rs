//! Encoding, decoding and verification of CMTP messages.
//!
//! This crate is sans-IO. It uses no sockets, files, tasks or clocks: the caller supplies bytes and
//! timestamps, and receives values. It makes no access decisions, which are left to the node. Of
//! CMTP's crates, it depends only on `cmtp-spec`.
//!
//! This example verifies a saved response against the public key of its node:
//!
//! ```no_run
//! # use cmtp_codec::{PublicKey, Unverified, Verdict};
//! # fn example(node: PublicKey) -> Result<(), Box<dyn std::error::Error>> {
//! let message = Unverified::from_stored(std::fs::read("response.cmtp")?)?;
//! let replay = message.verify(Some(&node))?;
//! assert_eq!(replay.verdict, Verdict::Authentic);
//! # Ok(())
//! # }
//! ```
//!
//! # Where to start
//!
//! - [`Unverified`] holds a decoded message. Verification turns it into a [`Verified`] [`Replay`] with
//!   a [`Verdict`].
//! - [`Message`] is one exchange: a hash chain of layers, closed by a [`Seal`]. Its example builds
//!   and signs one.
//! - [`Layer`] records one processing step, with its fields and its body.
//!
//! For a message that is still arriving, see [`FrameReader`], [`Assembler`] and [`Verifier`].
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
pub mod display;
#[cfg(not(target_arch = "wasm32"))]
mod envelope;
mod error;
mod field;
pub mod field_text;
pub mod fleet;
mod fqmn;
mod frame;
mod framing;
pub mod hash;
pub mod http;
pub mod inline;
pub mod inner_calls;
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
mod response_body;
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
pub use crate::key::{DidError, PublicKey, Signature, SignatureError, SigningKey, signed_bytes};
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
pub use crate::stored::{StoredError, StoredHeader, read_partial, without_unknown_parts};
pub use crate::subject::{SubjectError, SubjectTooLong, check_subject, subject};
pub use crate::trust::{Unverified, Verified};
pub use crate::varint::MAX as VARINT_MAX;
pub use crate::verify::{Judgement, Verifier, verify_partial};
