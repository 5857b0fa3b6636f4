//! The checks of a claim that need no trust in a node.

use std::collections::{BTreeMap, BTreeSet};

use cmtp_spec::{Step, uses};
use curve25519_dalek_4::{RistrettoPoint, Scalar};

use crate::claim::range::Range;
use crate::claim::{Claim, Side};
use crate::fleet::Certificate;
use crate::hash::Digest;
use crate::http::{ApiName, ApiPath, Door};
use crate::key::PublicKey;
use crate::message::Message;
use crate::trust::Unverified;
use crate::values::{Carrier, Commitment, GENERATORS, signed_scalar};

/// The result of [`Claim::check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// The callers who have signed the claim.
    pub signers: Vec<PublicKey>,
    /// The positions of the first two responses that repeat a request (`[CLM-10]`).
    pub repeat: Option<(usize, usize)>,
}

/// The reason why a claim is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// The file has another form (CLM-4).
    #[error("{0}")]
    Malformed(&'static str),
    /// The file has an unknown version (CLM-4).
    #[error(
        "the claim has a version that this verifier does not know; upgrade it, and verify again"
    )]
    NewerVersion,
    /// The response at this position cannot be part of a claim (CLM-5).
    #[error("response {} {fault}", position + 1)]
    Response {
        /// Its position, from 0.
        position: usize,
        /// The rest of a sentence about it.
        fault: &'static str,
    },
    /// Two terms are the same (CLM-6).
    #[error("it counts the same response twice")]
    Duplicate,
    /// A range proof fails (CLM-7).
    #[error("its range proof does not match its bounds, its reader and its responses")]
    RangeProof,
    /// A caller's signature is missing or wrong (CLM-8).
    #[error("it is not signed by exactly the callers who received its responses")]
    Signature,
}

impl Claim {
    /// Checks the range proofs and the callers' signatures.
    ///
    /// Anyone can make a claim that passes. It counts only if each of its responses is also authentic (`[CLM-9]`).
    ///
    /// # Errors
    /// [`ClaimError`] with the first check that fails.
    pub fn check(&self) -> Result<Checked, ClaimError> {
        self.check_form()?;
        let (terms, checked) = self.read_responses()?;
        let scale = self.bounds.scale(terms.iter().map(|it| it.decimals));
        let sum = sum(&terms, scale);
        let statement = Digest::of(&self.statement());
        let mut proofs = self.range_proofs.iter();
        for (side, bound) in self.bounds.sides() {
            // [CLM-7] The group's order is above 2^252, and these numbers are below 2^181.
            let bound =
                GENERATORS.B * (signed_scalar(bound.digits) * power_of_ten(scale - bound.decimals));
            let distance = if side == Side::Lower { sum - bound } else { bound - sum };
            if !proofs
                .next()
                .is_some_and(|proof| Range { statement, side }.verify(&distance, proof))
            {
                return Err(ClaimError::RangeProof);
            }
        }
        let signed = Digest::of(&self.signed_bytes());
        let mut pairs = checked.signers.iter().zip(&self.signatures);
        let is_signed = checked.signers.len() == self.signatures.len()
            && pairs.all(|(signer, signature)| {
                signer.verify(uses::CLAIM, &signed.0, signature).is_ok()
            });
        if is_signed { Ok(checked) } else { Err(ClaimError::Signature) }
    }

    pub(super) fn read_responses(&self) -> Result<(Vec<Commitment>, Checked), ClaimError> {
        let mut terms = Vec::new();
        let mut checked = Checked { signers: Vec::new(), repeat: None };
        let mut requests = BTreeMap::new();
        for (position, stored) in self.responses.iter().enumerate() {
            let fault = |fault| ClaimError::Response { position, fault };
            let message =
                Unverified::from_stored(stored.clone()).ok().ok_or(fault("is damaged"))?;
            let message = message.untrusted();
            terms.extend(terms_of(message).map_err(fault)?);
            // [CLM-8] A door's user has no key.
            let caller = message.origin().filter(|_| !Door::is_admitted(&message.links));
            let signer = caller.map(|it| it.actor).filter(|it| !checked.signers.contains(it));
            checked.signers.extend(signer);
            let paths = readings_of(message);
            for key in sources_of(message)
                .flat_map(|source| paths.iter().map(move |path| (source.0, path.0)))
            {
                let earlier = requests.insert(key, position).filter(|it| *it != position);
                checked.repeat = checked.repeat.or(earlier.map(|earlier| (earlier, position)));
            }
        }
        // [CLM-6] A retried write has another seal, but the same commitment.
        let distinct = BTreeSet::from_iter(terms.iter().map(|it| it.encoded)).len();
        if distinct == terms.len() { Ok((terms, checked)) } else { Err(ClaimError::Duplicate) }
    }
}

/// [CLM-5] Returns the layer with the commitments of a message that a claim may have.
pub(super) fn carrier_of(message: &Message) -> Result<Carrier<'_>, &'static str> {
    if message.links.iter().any(|it| it.layer().is_none()) {
        return Err("has a withheld layer");
    }
    if message.links.iter().any(|it| it.step() == Step::FORWARD) {
        return Err("was forwarded from a peer, and a claim needs a direct call");
    }
    Carrier::of(&message.links).ok_or("is not a successful response of an HTTP API")
}

fn terms_of(message: &Message) -> Result<Vec<Commitment>, &'static str> {
    let terms = carrier_of(message)?.commitments().ok_or("has a malformed commitment")?;
    match BTreeSet::from_iter(terms.iter().map(|it| &it.pointer)).len() {
        0 => Err("discloses no commitment"),
        distinct if distinct < terms.len() => Err("has two commitments to one amount"),
        _ => Ok(terms),
    }
}

/// [CLM-10] Returns the node and its fleet. A holder may attach a key list from before the certificate.
fn sources_of(message: &Message) -> impl Iterator<Item = PublicKey> {
    let keys = message.seal.keys.as_ref();
    keys.map(|it| it.root).into_iter().chain(keys.and_then(Certificate::of).map(|it| it.fleet))
}

/// [CLM-10] Returns the hash of each target that a server might take the request's path for.
fn readings_of(message: &Message) -> Vec<Digest> {
    let subject = Carrier::of(&message.links).map_or("", |it| it.subject);
    let readings = || {
        let [pattern, _method, path] = Vec::from_iter(subject.splitn(3, ' ')).try_into().ok()?;
        let api = ApiName::in_target(pattern)?.parse().ok()?;
        let path = ApiPath::parse(path).ok()?;
        let all = path.readings(&api, false).into_iter().chain(path.folded_readings(&api, false));
        Some(all.map(|it| Digest::of(it.target().as_bytes())).collect())
    };
    readings().unwrap_or_else(|| vec![Digest::of(subject.as_bytes())])
}

/// Adds the terms with one multiplication for each number of decimals.
fn sum(terms: &[Commitment], scale: u8) -> RistrettoPoint {
    let mut sums = BTreeMap::<u8, RistrettoPoint>::new();
    terms.iter().for_each(|term| *sums.entry(term.decimals).or_default() += term.point);
    sums.into_iter().map(|(decimals, sum)| sum * power_of_ten(scale - decimals)).sum()
}

pub(super) fn power_of_ten(exponent: u8) -> Scalar {
    Scalar::from(10_u64.pow(exponent.into()))
}
