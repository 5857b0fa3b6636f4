//! Verification of a complete message.

use std::cmp::Reverse;
use std::sync::Arc;

use super::Verifier;
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::keylist::KeyList;
use crate::log::Policy;
use crate::message::{
    Fault, Invalid, LogInclusion, Message, Place, ProcessVerdict, Replay, Verdict,
};
use crate::trust::{Unverified, Verified};

impl Unverified<Message> {
    /// Verifies the message's hashes, signatures, seals, receipts and key list.
    ///
    /// `root` is the node's trusted root key. Without it, the best possible verdict is
    /// [`Verdict::Consistent`](crate::Verdict::Consistent).
    ///
    /// # Errors
    /// Returns [`Invalid`] with the location of the first failure.
    pub fn verify(self, root: Option<&PublicKey>) -> Result<Verified<Replay>, Invalid> {
        self.verify_under(root, None)
    }

    /// Like [`Unverified::verify`], but also checks whether the witnesses of `policy` cosigned the
    /// entry's checkpoint.
    ///
    /// # Errors
    /// Returns [`Invalid`] with the location of the first failure.
    pub fn verify_under(
        self,
        root: Option<&PublicKey>,
        policy: Option<Arc<Policy>>,
    ) -> Result<Verified<Replay>, Invalid> {
        self.verify_knowing(root, policy, None)
    }

    /// Like [`Unverified::verify_with_lists`], with at most one list.
    ///
    /// # Errors
    /// Returns [`Invalid`] with the location of the first failure.
    pub(crate) fn verify_knowing(
        self,
        root: Option<&PublicKey>,
        policy: Option<Arc<Policy>>,
        latest: Option<Arc<Verified<KeyList>>>,
    ) -> Result<Verified<Replay>, Invalid> {
        self.verify_with_lists(root, policy, latest.as_slice())
    }

    /// Like [`Unverified::verify_under`], but also applies those of `lists` that belong to `root`.
    ///
    /// They can make the message only consistent, but never invalid. See
    /// [`KeyStatus`](crate::KeyStatus).
    ///
    /// # Errors
    /// Returns [`Invalid`] with the location of the first failure.
    pub fn verify_with_lists(
        self,
        root: Option<&PublicKey>,
        policy: Option<Arc<Policy>>,
        lists: &[Arc<Verified<KeyList>>],
    ) -> Result<Verified<Replay>, Invalid> {
        let message = self.into_untrusted();
        // [RCP-11] A key list whose signature does not verify makes the message invalid.
        let keys = message.seal.keys.clone().map(KeyList::verify).transpose();
        let (keys, forged) = match keys {
            Ok(keys) => (keys, None),
            Err(error) => (None, Some(error)),
        };
        // A forged list is reported only after any errors in the layers.
        let root = root.copied().filter(|_| forged.is_none());
        let lists: Vec<_> = lists.iter().filter(|list| Some(list.root) == root).collect();
        let own = keys.map(Arc::new);
        let check_with = |keys| check(&message, root, keys, policy.clone());
        // [RCP-17] The message's own list decides, so that no other list can make it invalid.
        let mut checked = check_with(own.clone());
        if let Some(error) = forged {
            let earlier =
                checked.err().filter(|it| !matches!(it.fault, Fault::Proof(_) | Fault::OtherProof));
            return Err(
                earlier.unwrap_or(Invalid { place: Place::Seal, fault: Fault::KeyList(error) })
            );
        }
        // [RCP-17] A newer list may have the key or the mark of a proof that was added later.
        if checked.as_ref().is_err_and(|it| !matches!(it.place, Place::Layer(_))) {
            let is_newer = |list: &KeyList| own.as_ref().is_none_or(|own| own.number < list.number);
            let mut newer: Vec<_> = lists.iter().filter(|list| is_newer(list)).collect();
            newer.sort_by_key(|list| Reverse(list.number));
            let found = newer.into_iter().find_map(|list| check_with(Some(Arc::clone(list))).ok());
            checked = found.map_or(checked, Ok);
        }
        let Checked { keys, heads, mut verdict, standing, process } = checked?;
        let is_disowned =
            |keys: &KeyList| lists.iter().any(|it| !it.status_of(&message.seal, keys).is_trusted());
        if keys.is_some_and(|keys| is_disowned(&keys)) {
            verdict = Verdict::Consistent;
        }
        Ok(Verified::new(Replay { message, heads, verdict, standing, process }))
    }
}

/// [STO-12] Verifies the result of [`read_partial`](crate::read_partial), under no key list. It is never authentic.
///
/// # Errors
/// Returns [`Invalid`] with the location of the first failure.
pub fn verify_partial(message: Unverified<Message>) -> Result<Verified<Replay>, Invalid> {
    let message = message.into_untrusted();
    let mut verifier = Verifier::new(None, None);
    let heads = replay(&message, &mut verifier)?;
    verifier.check_interim(&message.seal)?;
    let standing = verifier.check_inclusion(&message.seal)?;
    let verdict = Verdict::Consistent;
    let process = ProcessVerdict::NotChecked;
    Ok(Verified::new(Replay { message, heads, verdict, standing, process }))
}

/// The result of verifying a message under one key list.
struct Checked {
    keys: Option<Arc<Verified<KeyList>>>,
    heads: Vec<Digest>,
    verdict: Verdict,
    standing: LogInclusion,
    process: ProcessVerdict,
}

fn check(
    message: &Message,
    root: Option<PublicKey>,
    keys: Option<Arc<Verified<KeyList>>>,
    policy: Option<Arc<Policy>>,
) -> Result<Checked, Invalid> {
    let mut verifier = Verifier::new(root, keys.clone()).sealed_by(message.seal.key);
    if let Some(policy) = policy {
        verifier = verifier.under(policy);
    }
    Ok(Checked {
        keys,
        heads: replay(message, &mut verifier)?,
        verdict: verifier.check_seal(&message.seal)?,
        standing: verifier.check_inclusion(&message.seal)?,
        process: verifier.process(&message.seal),
    })
}

/// Verifies layers and interim seals in order, and returns the layer hashes.
fn replay(message: &Message, verifier: &mut Verifier) -> Result<Vec<Digest>, Invalid> {
    let mut heads = Vec::with_capacity(message.links.len());
    let mut interims = message.interims.iter().peekable();
    let mut broken = None;
    for (number, link) in (0..).zip(&message.links) {
        let hash = verifier.check_link(link)?;
        let recorded = message.seal.heads.as_ref().and_then(|recorded| recorded.get(heads.len()));
        // [STO-7] A mismatch with `heads` is a broken chain, reported at the first such layer.
        if recorded.is_some_and(|recorded| *recorded != hash) {
            return Err(Invalid { place: Place::Layer(number), fault: Fault::OtherHead });
        }
        heads.push(hash);
        while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number + 1) {
            // [STO-7] An invalid layer takes precedence over an invalid interim seal.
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
