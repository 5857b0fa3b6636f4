//! Complete messages and verification results (`cmtp-spec/spec/13-receipts.md`).

use cmtp_spec::{FieldIndex, Opcode, Status, Step};

use crate::chain::{Link, LinkError};
use crate::hash::Digest;
use crate::http::Door;
use crate::input::InputError;
use crate::key::SignatureError;
use crate::layer::Layer;
use crate::log::{LogProof, LogProofError};
use crate::mesh::PeerSealError;
use crate::process::{ProcessError, StepTaken};
use crate::receipt::{Entry, ReceiptError};
use crate::seal::Seal;

/// A complete exchange: the request, the response and their seals.
///
/// A message is a hash chain of [`Layer`]s, one per processing step, closed by a [`Seal`]. This
/// example builds a message, parses it and verifies it:
///
/// ```
/// use cmtp_codec::*;
/// use cmtp_spec::{EntryFlags, EntryType, FieldIndex, JournalMode, Opcode, Status, Step};
///
/// // A real peer chooses its key, its salts and each ID at random.
/// let caller = SigningKey::from_seed(&[1; 32])?;
/// let node = SigningKey::from_seed(&[2; 32])?;
/// let id = 0x01a0c435_f000_7000_8000_000000000001_u128.to_be_bytes(); // a UUIDv7
/// let time = 1_790_000_000_000_000; // microseconds since 1970
///
/// // The caller signs its request, and the node appends a layer for each step.
/// let mut origin = Layer::new(Step::ORIGIN, caller.public(), time, Salt([1; 16]))
///     .with_public(Field::bytes(FieldIndex::MESSAGE_ID, id.to_vec()))
///     .with_public(Field::key(FieldIndex::AUDIENCE, node.public()))
///     .with_public(Field::bytes(FieldIndex::TARGET, "0xS:shop:price"))
///     .with_public(Field::number(FieldIndex::NOT_AFTER, time + 30_000_000));
/// let admit = Layer::new(Step::ADMIT, node.public(), time, Salt([2; 16]));
/// let serve = Layer::new(Step::SERVE, node.public(), time, Salt([3; 16]))
///     .with_status(Status::OK)
///     .with_body(Salt([4; 16]), "12 EUR");
/// let mut chain = Chain::default();
/// chain.append_signed(&mut origin, &caller)?;
/// chain.append(&admit)?;
/// chain.append(&serve)?;
///
/// // The node seals the chain, and signs a receipt for it.
/// let mut seal = Seal::new(node.public(), chain.seal(&node.public()));
/// let entry = Entry {
///     entry_type: EntryType::EXCHANGE, opcode: Opcode::S, flags: EntryFlags(0),
///     status: Status::OK, layers: chain.length(), time, message_id: id, seal: seal.hash,
/// };
/// let statement = Statement {
///     log_origin: "example/log".into(), first_index: Some(0), count: 1, root: entry.leaf(),
///     mode: JournalMode::WAL, time, merge_delay: 0,
/// };
/// seal.receipt = Some(Receipt {
///     signature: statement.sign(&node), statement, entry_type: entry.entry_type,
///     opcode: entry.opcode, entry_flags: entry.flags, message_id: id, offset: 0, path: vec![],
/// });
/// seal.keys = Some(KeyList::sign_single(&node));
/// let links = [origin, admit, serve].map(Link::Layer).into();
/// let mut file = Message { links, interims: vec![], seal }.to_stored().to_vec();
///
/// // Anyone who knows the node's public key can parse and verify the file.
/// let replay = Unverified::from_stored(file.clone())?.verify(Some(&node.public()))?;
/// assert_eq!(replay.verdict, Verdict::Authentic);
///
/// // With another price, verification fails.
/// let price = file.windows(6).position(|bytes| bytes == b"12 EUR").unwrap();
/// file[price] = b'9';
/// assert!(Unverified::from_stored(file)?.verify(Some(&node.public())).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A real admit layer also binds the request to its token and connection, as in `examples/make.rs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The layers, origin first.
    pub links: Vec<Link>,
    /// Interim seals, each with the number of layers that it covers, in order.
    pub interims: Vec<(u32, Seal)>,
    /// The final seal.
    pub seal: Seal,
}

impl Message {
    /// Returns the message's entry in the log, if it has a receipt.
    pub fn entry(&self) -> Option<Entry> {
        let layers = u32::try_from(self.links.len()).ok()?;
        Some(self.seal.receipt.as_ref()?.entry(self.status(), layers, self.seal.hash))
    }

    /// Returns the message's inclusion proof, if it has one.
    pub fn inclusion_proof(&self) -> Option<LogProof> {
        LogProof::parse(str::from_utf8(self.seal.proof.as_ref()?).ok()?).ok()
    }

    /// Returns the origin, unless it is withheld.
    pub fn origin(&self) -> Option<&Layer> {
        self.links.first().and_then(Link::layer)
    }

    /// Returns whether the admit layer is withheld. The origin's actor may then be a door, or the
    /// node's own listener.
    pub fn withholds_admission(&self) -> bool {
        self.links.get(1).is_some_and(|admit| admit.layer().is_none())
    }

    /// Returns the opcode that selects the process. It comes from the target, or from R0 if the
    /// origin is withheld.
    pub fn opcode(&self) -> Option<Opcode> {
        match self.origin() {
            Some(origin) => Some(target_opcode(origin)),
            None => self.seal.receipt.as_ref().map(|receipt| receipt.opcode),
        }
    }

    /// Returns the status of the message (`[PRC-4]`).
    pub fn status(&self) -> Status {
        self.answer().map_or(Status::NONE, Link::status)
    }

    /// Returns the last layer with a nonzero status, which carries the response or error.
    pub fn answer(&self) -> Option<&Link> {
        self.links.iter().rev().find(|link| link.status() != Status::NONE)
    }

    /// Returns the layers in the form that [`check_process`](crate::check_process) accepts.
    pub fn steps(&self) -> Vec<StepTaken> {
        steps(&self.links)
    }
}

/// A message with the results of verifying its chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The message.
    pub message: Message,
    /// The layer hashes L_0 … L_last.
    pub heads: Vec<Digest>,
    /// The verdict on the message's authenticity.
    pub verdict: Verdict,
    /// The evidence that the message's entry is in the log.
    pub standing: LogInclusion,
    /// Whether the steps follow the opcode's process.
    pub process: ProcessVerdict,
}

impl Replay {
    /// [RCP-21] Returns the one verdict to show. It is only consistent if the steps break the process.
    pub const fn overall_verdict(&self) -> Verdict {
        match self.process {
            ProcessVerdict::Breaks(_) => Verdict::Consistent,
            _ => self.verdict,
        }
    }

    /// Returns the grade of the layer with this number.
    pub fn grade(&self, number: usize) -> Grade {
        let signed = self.message.links.get(number).is_some_and(Link::is_signed);
        match (signed, number, self.verdict) {
            (true, 0, _) => Grade::SignedByCaller,
            (true, _, _) => Grade::SignedByService,
            (false, _, Verdict::Authentic) => Grade::VouchedByNode,
            (false, _, Verdict::Consistent) => Grade::Unproved,
        }
    }

    /// Returns the label to show for the grade of a layer. For the origin of a
    /// [door](Replay::door) it is `signed by door` (`[DOR-9]`), or `recorded by node`
    /// (`[DOR-22]`). If the admit layer is withheld, it is `signed, role withheld` (`[DOR-30]`).
    /// A forwarded message also has the labels `signed by forwarder` and `vouched by peer`.
    pub fn grade_label(&self, number: usize) -> &'static str {
        let is_forward = || self.message.links[number].step() == Step::FORWARD;
        let is_peers = || self.forwarding().is_some_and(|it| it.vouched.contains(&number));
        let is_door = || number == 0 && Door::is_sender(&self.message.links);
        match self.grade(number) {
            Grade::SignedByCaller if self.message.withholds_admission() => "signed, role withheld",
            Grade::SignedByCaller | Grade::VouchedByNode
                if is_door() && Door::is_in_node(&self.message.links) =>
            {
                "recorded by node"
            }
            Grade::SignedByCaller if is_door() => "signed by door",
            Grade::SignedByService if is_forward() => "signed by forwarder",
            Grade::VouchedByNode if is_peers() => "vouched by peer",
            grade => grade.as_str(),
        }
    }

    /// Returns the shared door or the HTTPS listener that sent the request for a user, if one did.
    pub fn door(&self) -> Option<Door> {
        Door::of(&self.message.links)
    }
}

/// The verdict on a valid message.
///
/// Exhaustive, because chapter 13 defines only these two and *invalid*, which is [`Invalid`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// All hashes match, but nothing ties the seal to a trusted node.
    Consistent,
    /// A trusted node signed a receipt for the seal.
    Authentic,
}

/// The evidence that a message's entry is in the node's log. Chapter 18 calls this its *standing*.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogInclusion {
    /// The message has no entry: R0 is absent or in mode `none`.
    Unlogged,
    /// R0: the node signed a commitment to log the entry.
    Promised,
    /// A proof is present, but neither a key list nor a policy provides the log's key. This proves
    /// no more than R0.
    NotChecked,
    /// R1: the entry is included under a checkpoint that the log signed.
    Logged {
        /// The entry's index.
        index: u64,
        /// The checkpoint's tree size.
        size: u64,
    },
    /// R2: in addition, the witness quorum of the verifier's policy cosigned the checkpoint.
    Witnessed {
        /// The entry's index.
        index: u64,
        /// The checkpoint's tree size.
        size: u64,
        /// Names of the witnesses that cosigned, with timestamps in seconds since 1970.
        witnesses: Vec<(String, u64)>,
    },
}

/// The result of checking a message's steps against its opcode's process.
///
/// Exhaustive, because there are only these three outcomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProcessVerdict {
    /// The message follows the process.
    Follows,
    /// The message deviates from the process.
    Breaks(Deviation),
    /// The opcode is unknown, because the origin is withheld and there is no R0.
    NotChecked,
}

/// A deviation from the process of a message's opcode (`cmtp-spec/spec/07-processes.md`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Deviation {
    /// The steps do not match the grammar.
    #[error(transparent)]
    Steps(ProcessError),
    /// A node layer is older than an earlier layer of the same node (PRC-7).
    #[error("layer {layer}: the node's clock went backwards")]
    Time {
        /// The layer's number.
        layer: usize,
    },
    /// A resolve layer has no valid target in `resolved` (PRC-8).
    #[error("layer {layer}: `resolved` is missing or is not a valid target")]
    Unresolved {
        /// The layer's number.
        layer: usize,
    },
    /// A read was resolved to a write (PRC-8).
    #[error("layer {layer}: a read was resolved to a write")]
    BecameWrite {
        /// The layer's number.
        layer: usize,
    },
}

/// The kind of evidence for a layer.
///
/// Exhaustive, because chapter 13 defines exactly these four.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grade {
    /// Layer 0, signed by its actor.
    SignedByCaller,
    /// Another layer, signed by its actor.
    SignedByService,
    /// Not signed, under an authentic seal.
    VouchedByNode,
    /// Not signed, under a seal that is not authentic.
    Unproved,
}

impl Grade {
    /// Returns the label shown to users.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SignedByCaller => "signed by caller",
            Self::SignedByService => "signed by service",
            Self::VouchedByNode => "vouched by node",
            Self::Unproved => "unproved",
        }
    }
}

/// A verification failure and its first location in the message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {fault}")]
pub struct Invalid {
    /// The location of the failure.
    pub place: Place,
    /// The kind of failure.
    pub fault: Fault,
}

/// A location in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Place {
    /// The layer with this number.
    #[error("layer {0}")]
    Layer(u32),
    /// The interim seal over this number of layers.
    #[error("interim seal over {0} layers")]
    Interim(u32),
    /// The final seal and its items.
    #[error("seal")]
    Seal,
}

/// The reason why a well-formed message fails verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Fault {
    /// The message has no layers.
    #[error("the message has no layers")]
    Empty,
    /// A layer's signature or core is invalid.
    #[error(transparent)]
    Link(LinkError),
    /// The layer's hash is not the one in `heads`.
    #[error("the layer was changed: its hash does not match the recorded hash")]
    OtherHead,
    /// The seal hash does not match the layers.
    #[error("the seal hash does not match the layers")]
    OtherSeal,
    /// An interim seal covers layers that do not exist.
    #[error("the interim seal covers layers that do not exist")]
    InterimPlace,
    /// R0's opcode or message ID differs from the origin's.
    #[error("R0 does not match the origin's opcode or message id")]
    OtherRequest,
    /// An interim seal's R0 is not for a segment, or the final seal's R0 is.
    #[error("R0 has the wrong entry type for this seal")]
    EntryType,
    /// R0 is invalid.
    #[error(transparent)]
    Receipt(ReceiptError),
    /// The key list's signature is invalid.
    #[error("the key list: {0}")]
    KeyList(SignatureError),
    /// The key list belongs to another node.
    #[error("the key list does not belong to the trusted node")]
    OtherNode,
    /// There is no key list to tie R0 to the trusted node.
    #[error("no key list ties the seal to the trusted node")]
    NoKeyList,
    /// The sealing key is not one of the trusted node's.
    #[error("the sealing key was not a layer key of the trusted node at that time")]
    ForeignKey,
    /// The origin is addressed to another node.
    #[error("the origin is not addressed to the trusted node")]
    OtherAudience,
    /// The seal is `unlogged`, but this response requires R0 (RCP-10).
    #[error("the seal has no R0, but this response requires one")]
    Unlogged,
    /// A check layer does not prove the server's layers.
    #[error(transparent)]
    PeerSeal(PeerSealError),
    /// An input layer is invalid.
    #[error(transparent)]
    Input(InputError),
    /// The inclusion proof (R1) is invalid.
    #[error("the inclusion proof: {0}")]
    Proof(LogProofError),
    /// R1's log or index differs from R0's, or R0 is missing.
    #[error("the inclusion proof is not for the entry that R0 attests")]
    OtherProof,
}

/// Returns the opcode that an entry records for this origin, or 0 if the target does not start with
/// a registered opcode (`[PRC-3]`).
pub(crate) fn target_opcode(origin: &Layer) -> Opcode {
    Opcode::of_target(origin.text(FieldIndex::TARGET).unwrap_or_default())
}

fn steps(links: &[Link]) -> Vec<StepTaken> {
    links.iter().map(StepTaken::from).collect()
}
