//! Receipts for responses that are not journalled: `cmtp-spec/spec/13-receipts.md`.

use cmtp_codec::log::log_origin;
use cmtp_codec::{Digest, Entry, Receipt, Signature, Statement};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{EntryFlags, EntryType, JournalMode, Opcode, Status};

/// An entry that is not written to the journal, usually a rejection.
pub(crate) struct UnrecordedEntry {
    pub(crate) entry_type: EntryType,
    pub(crate) flags: EntryFlags,
    pub(crate) opcode: Opcode,
    pub(crate) message_id: [u8; 16],
    pub(crate) status: Status,
    /// Number of layers in the message.
    pub(crate) layers: u32,
    pub(crate) seal: Digest,
    /// Microseconds since 1970.
    pub(crate) time: u64,
}

impl UnrecordedEntry {
    /// Signs an R0 in mode `none` for log number `log`. It is only a signature.
    pub(crate) fn receipt(&self, keys: &NodeKeys, log: u32) -> Receipt {
        let mut receipt = Receipt {
            statement: Statement {
                log_origin: log_origin(&keys.public(), log),
                // [RCP-3] In mode `none` the first index MUST be 2^64 − 1, meaning no index.
                first_index: None,
                count: 1,
                root: Digest::ZERO,
                mode: JournalMode::NONE,
                time: self.time,
                merge_delay: 0,
            },
            signature: Signature([0; 64]),
            entry_type: self.entry_type,
            opcode: self.opcode,
            entry_flags: self.flags,
            message_id: self.message_id,
            offset: 0,
            path: Vec::new(),
        };
        let entry: Entry = receipt.entry(self.status, self.layers, self.seal);
        receipt.statement.root = entry.leaf();
        receipt.signature = receipt.statement.sign(keys.layer_key());
        receipt
    }
}
