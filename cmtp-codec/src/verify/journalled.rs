//! Verifier methods that only journal audits need.

use std::sync::Arc;

use crate::chain::Chain;
use crate::keylist::KeyList;
use crate::message::Fault;
use crate::receipt::Entry;
use crate::trust::Verified;
use crate::verify::Verifier;

impl Verifier {
    /// Returns the key list in use.
    pub(crate) const fn keys(&self) -> Option<&Arc<Verified<KeyList>>> {
        self.keys.as_ref()
    }

    /// Returns the chain so far.
    pub(crate) const fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Checks an intent entry. An intent has no seal, so its F is the chain's head at dispatch.
    pub(crate) fn check_intent(&self, entry: &Entry) -> Result<(), Fault> {
        self.check_request(entry.opcode, entry.message_id)?;
        let here = (self.chain.head(), self.chain.length(), self.status);
        if (entry.seal, entry.layers, entry.status) == here {
            Ok(())
        } else {
            Err(Fault::OtherSeal)
        }
    }
}
