//! The receipts that share one timestamp.

use crate::hash::Digest;
use crate::merkle::{self, Tree};
use crate::seal::Seal;
use crate::stamp::{Stamp, StampSubject, put_value, receipt_data};

/// The leaves of a tree whose root an authority is to stamp.
#[derive(Clone, Debug)]
pub struct StampBatch {
    leaves: Vec<Vec<u8>>,
    tree: Tree,
}

impl StampBatch {
    /// Returns the leaf for `seal`, which also renews the stamps `earlier`. A seal without a receipt
    /// or a key list has none.
    pub fn leaf(seal: &Seal, earlier: &[Stamp]) -> Option<Vec<u8>> {
        let mut data = receipt_data(seal)?;
        put_value(&seal.keys.as_ref()?.to_bytes(), &mut data);
        for stamp in earlier {
            put_value(&Digest::of(&stamp.reply).0, &mut data);
        }
        Some(data)
    }

    /// Builds the tree of results of [`Self::leaf`].
    pub fn new(leaves: Vec<Vec<u8>>) -> Self {
        let tree = Tree::new(leaves.iter().map(|data| merkle::leaf(data)).collect());
        Self { leaves, tree }
    }

    /// Returns the hash to send to the authority.
    pub fn imprint(&self) -> Digest {
        self.tree.root()
    }

    /// Returns the stamp of each leaf, in order.
    pub fn into_stamps(self, reply: Vec<u8>) -> impl Iterator<Item = Stamp> {
        let Self { leaves, tree } = self;
        let count = leaves.len() as u32;
        (0..).zip(leaves).map(move |(index, data)| Stamp {
            subject: StampSubject::Receipt { data, index, count, path: tree.path(index as usize) },
            reply: reply.clone(),
        })
    }
}
