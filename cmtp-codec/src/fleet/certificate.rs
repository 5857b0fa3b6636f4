//! The certificate of a node, which is three rows of its key list.

use cmtp_spec::{KeyUse, uses};

use crate::key::{PublicKey, Signature, SigningKey};
use crate::keylist::{KeyList, ListedKey};

/// A fleet's signature of a node's root key and number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The fleet's key.
    pub fleet: PublicKey,
    /// The node's position in the roster, from 1.
    pub number: u32,
    /// The signature.
    pub signature: Signature,
}

impl Certificate {
    /// The uses of a certificate's rows.
    pub const USES: [KeyUse; 3] = [KeyUse::FLEET, KeyUse::FLEET_R, KeyUse::FLEET_S];

    /// Certifies `node`.
    pub fn sign(fleet: &SigningKey, node: &PublicKey, number: u32) -> Self {
        let signature = fleet.sign(uses::FLEET_NODE, &payload(node, number));
        Self { fleet: fleet.public(), number, signature }
    }

    /// [FLT-1] Returns the certificate in `list`, if it is valid for the list's root key. The list's own
    /// signature is not checked.
    pub fn of(list: &KeyList) -> Option<Self> {
        let only = |key_use: KeyUse| {
            let mut rows = list.keys.iter().filter(|row| row.key_use == key_use);
            rows.next().filter(|_| rows.next().is_none())
        };
        let fleet = only(KeyUse::FLEET)?;
        let halves = [only(KeyUse::FLEET_R)?.key.0, only(KeyUse::FLEET_S)?.key.0];
        let signature = Signature(halves.as_flattened().try_into().ok()?);
        let number = u32::try_from(fleet.not_before).ok().filter(|number| *number > 0)?;
        fleet.key.verify(uses::FLEET_NODE, &payload(&list.root, number), &signature).ok()?;
        Some(Self { fleet: fleet.key, number, signature })
    }

    /// Returns the rows for the node's key list.
    pub fn rows(&self) -> Vec<ListedKey> {
        let (halves, _) = self.signature.0.as_chunks();
        let keys = [self.fleet].into_iter().chain(halves.iter().copied().map(PublicKey));
        let row = |(key_use, key): (KeyUse, PublicKey)| ListedKey {
            key_use,
            key,
            not_before: if key_use == KeyUse::FLEET { self.number.into() } else { 0 },
            not_after: KeyList::NO_END,
        };
        Self::USES.into_iter().zip(keys).map(row).collect()
    }
}

fn payload(node: &PublicKey, number: u32) -> Vec<u8> {
    [&node.0[..], &number.to_be_bytes()].concat()
}
