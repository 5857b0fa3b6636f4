//! The registry of CMTP, the Cumulus Mesh Transport Protocol, as Rust constants.
//!
//! The protocol is defined by the files next to this crate: the chapters in `spec/`, the registry
//! in `registry/*.toml` and the test vectors in `vectors/`. This crate only mirrors the registry.
//! It has no parser, no allocations and no dependencies.
//!
//! Start with [`FrameType`], [`Step`] and [`Opcode`]. Size and count limits are in [`limits`].
#![no_std]

mod generated;

pub use generated::*;

use core::fmt;

/// One second in microseconds, the protocol's unit of time.
pub const SECOND: u64 = 1_000_000;

/// Defines a newtype for numbers that a peer may send. Registered values become constants, and
/// unknown values remain representable.
macro_rules! registry {
    ($(#[$doc:meta])* $type:ident: $repr:ident { $($constant:ident = $number:expr, $name:expr, $note:expr;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $type(pub $repr);

        impl $type {
            $(#[doc = $note] pub const $constant: Self = Self($number);)*

            /// All registered values, in registry order.
            pub const ALL: &[Self] = &[$(Self::$constant),*];

            /// Returns the registered name, or `None` if the number is not registered.
            pub const fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$constant => Some($name),)*
                    _ => None,
                }
            }

            /// Returns the value registered under `name`.
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$constant),)*
                    _ => None,
                }
            }
        }

        impl core::fmt::Display for $type {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                match self.name() {
                    Some(name) => f.write_str(name),
                    None => write!(f, "{:#x}", self.0),
                }
            }
        }

        impl core::fmt::Debug for $type {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                write!(f, "{}({self})", stringify!($type))
            }
        }
    };
}
pub(crate) use registry;

/// An entry of the static field table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// The field's index on the wire.
    pub index: FieldIndex,
    /// The field's name. Hashes cover the name, not the index.
    pub name: &'static str,
    /// The type of the value.
    pub kind: FieldKind,
    /// Whether the field is public or private.
    pub class: FieldClass,
    /// The steps in whose layers the field applies.
    pub steps: FieldSteps,
}

impl Field {
    /// Returns whether this is one of CMTP's own fields, whose kind, class and uniqueness are
    /// enforced (`spec/03-layers.md`).
    pub const fn is_own(&self) -> bool {
        self.index.0 >= FieldIndex::MESSAGE_ID.0
    }

    /// Returns whether the field applies in a layer of this step.
    pub fn counts_in(&self, step: Step) -> bool {
        match self.steps {
            FieldSteps::All => true,
            FieldSteps::AllButOrigin => step.0 != Step::ORIGIN.0,
            FieldSteps::Only(steps) => steps.contains(&step),
        }
    }
}

impl FieldIndex {
    /// Returns the static table's entry for this index, if there is one.
    pub const fn field(self) -> Option<Field> {
        if self.0 < BY_INDEX.len() as u64 { BY_INDEX[self.0 as usize] } else { None }
    }
}

const BY_INDEX: [Option<Field>; 64] = {
    let mut table = [None; 64];
    let mut at = 0;
    while at < FIELDS.len() {
        table[FIELDS[at].index.0 as usize] = Some(FIELDS[at]);
        at += 1;
    }
    table
};

/// The type of a field value (`spec/03-layers.md`).
///
/// Exhaustive, because the field table is frozen for version 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    /// Any bytes.
    Bytes,
    /// UTF-8.
    Text,
    /// A JSON array (RFC 8259).
    Json,
    /// An empty value. Only the field's presence matters.
    Flag,
    /// 8 bytes, big-endian.
    Number,
    /// 8 bytes, big-endian: microseconds since 1970-01-01 00:00 UTC, below 2^62.
    Time,
    /// 16 bytes: a UUIDv7.
    Id,
    /// 32 bytes: an Ed25519 public key.
    Key,
    /// 32 bytes: a SHA-256 value.
    Digest,
    /// 1 byte: a [`JournalMode`].
    Mode,
    /// 1 byte: a [`ConnectionKind`].
    Kind,
    /// 1 byte: a [`BusAuth`].
    Scheme,
}

/// The hashing class of a field, which determines whether it can be withheld on its own.
///
/// Exhaustive, because a layer has exactly two field lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldClass {
    /// Hashed into one leaf with all other public fields.
    Public,
    /// Hashed into its own leaf, so that it can be withheld.
    Private,
}

/// The layers in which a field applies (`spec/03-layers.md`).
///
/// Exhaustive, because the field table is frozen for version 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldSteps {
    /// All layers.
    All,
    /// Layers added by a node or a service.
    AllButOrigin,
    /// Layers of the listed steps.
    Only(&'static [Step]),
}

/// The retry rule of a status (`spec/08-statuses.md`).
///
/// Exhaustive, because these four rules cover every case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Do not retry.
    Never,
    /// The same origin bytes may be sent again.
    Same,
    /// The same origin bytes may be sent again after `retry-after`.
    Later,
    /// A new request may be sent after applying the remedy.
    New,
}

/// A machine-readable hint on how to recover from an error (`spec/08-statuses.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Remedy(pub &'static str);

impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The grammar of a process (`spec/07-processes.md`).
///
/// Exhaustive, because a matcher must handle every form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Process {
    /// A layer of this step.
    Step(Step),
    /// A layer of this step, signed by its actor.
    Signed(Step),
    /// All parts, in order.
    Seq(&'static [Process]),
    /// One of the alternatives.
    Alt(&'static [Process]),
    /// Zero or more repetitions.
    Star(&'static Process),
    /// At most once.
    Opt(&'static Process),
    /// The complete process, or a prefix whose last layer has a status of 400 or more.
    Stop(&'static Process),
}

impl Opcode {
    /// Returns the opcode in the first element of `target`, or 0 if that element is not a
    /// registered opcode (`spec/13-receipts.md`).
    pub fn of_target(target: &str) -> Self {
        let first = target.split(':').next().unwrap_or_default();
        Self::from_name(first).unwrap_or(Self(0))
    }
}
