//! Verifies a message that is there as a whole.

use std::sync::Arc;

use super::Verifier;
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::Policy;
use crate::message::{Fault, Invalid, Message, Place, Replay};
use crate::trust::{Unverified, Verified};

impl Unverified<Message> {
    /// Checks everything that the bytes can say: hashes, signatures, seals, receipts, key list.
    ///
    /// `root` is the node's root key that the caller trusts; without it the best verdict is
    /// [`Verdict::Consistent`](crate::Verdict::Consistent).
    ///
    /// # Errors
    /// [`Invalid`], with the first place that is wrong.
    pub fn verify(self, root: Option<&PublicKey>) -> Result<Verified<Replay>, Invalid> {
        self.verify_under(root, None)
    }

    /// As [`Unverified::verify`], and asks whether the witnesses of `policy` saw the entry, too.
    ///
    /// # Errors
    /// [`Invalid`], with the first place that is wrong.
    pub fn verify_under(
        self,
        root: Option<&PublicKey>,
        policy: Option<Arc<Policy>>,
    ) -> Result<Verified<Replay>, Invalid> {
        self.verify_knowing(root, policy, None)
    }

    /// As [`Unverified::verify_under`], by the node's latest key list where the message has an older one.
    ///
    /// # Errors
    /// [`Invalid`], with the first place that is wrong.
    pub fn verify_knowing(
        self,
        root: Option<&PublicKey>,
        policy: Option<Arc<Policy>>,
        latest: Option<Arc<Verified<KeyList>>>,
    ) -> Result<Verified<Replay>, Invalid> {
        let message = self.into_untrusted();
        // [RCP-11] A key list whose signature does not verify makes the message invalid.
        let keys = message.seal.keys.clone().map(KeyList::verify).transpose();
        let (keys, forged) = match keys {
            Ok(keys) => (keys, None),
            Err(error) => (None, Some(error)),
        };
        // Whose list is forged is told after all that its layers say.
        let root = root.copied().filter(|_| forged.is_none());
        // [RCP-17] Of two lists with the trusted root the one with the higher number counts.
        let is_newer = |latest: &Arc<Verified<KeyList>>| {
            Some(latest.root) == root && keys.as_ref().is_none_or(|own| own.number < latest.number)
        };
        let latest = latest.filter(is_newer).or_else(|| keys.map(Arc::new));
        let mut verifier = Verifier::new(root, latest).sealed_by(message.seal.key);
        if let Some(policy) = policy {
            verifier = verifier.under(policy);
        }
        let heads = replay(&message, &mut verifier)?;
        let verdict = verifier.check_seal(&message.seal)?;
        if let Some(error) = forged {
            return Err(Invalid { place: Place::Seal, fault: Fault::KeyList(error) });
        }
        let standing = verifier.check_inclusion(&message.seal)?;
        let process = verifier.process(&message.seal);
        Ok(Verified::new(Replay { message, heads, verdict, standing, process }))
    }
}

/// Takes layers and interim seals in their order; the layer hashes.
fn replay(message: &Message, verifier: &mut Verifier) -> Result<Vec<Digest>, Invalid> {
    let mut heads = Vec::with_capacity(message.links.len());
    let mut interims = message.interims.iter().peekable();
    let mut broken = None;
    for (number, link) in (0..).zip(&message.links) {
        let hash = verifier.check_link(link)?;
        let recorded = message.seal.heads.as_ref().and_then(|recorded| recorded.get(heads.len()));
        // [STO-7] `heads` that differ are a broken chain, named by the first layer that differs.
        if recorded.is_some_and(|recorded| *recorded != hash) {
            return Err(Invalid { place: Place::Layer(number), fault: Fault::OtherHead });
        }
        heads.push(hash);
        while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number + 1) {
            // [STO-7] The first layer whose signature or core does not fit, else the interim seal.
            broken = broken.or(verifier.check_interim(seal).err());
        }
    }
    if let Some(invalid) = broken {
        return Err(invalid);
    }
    match interims.next() {
        Some((covered, _)) => {
            Err(Invalid { place: Place::Interim(*covered), fault: Fault::InterimPlace })
        }
        None => Ok(heads),
    }
}
