//! Making a claim.

use cmtp_spec::{limits, uses};
use curve25519_dalek_4::Scalar;

use crate::claim::check::power_of_ten;
use crate::claim::range::Range;
use crate::claim::{Bounds, Checked, Claim, ClaimError, Excerpt, Side};
use crate::hash::Digest;
use crate::key::SigningKey;

/// The reason why a claim cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProveError {
    /// The sum is below the lower bound.
    #[error("the claim is false: the sum is below the bound")]
    Below,
    /// The sum is above the upper bound.
    #[error("the claim is false: the sum is above the bound")]
    Above,
    /// The difference does not fit in a range proof.
    #[error(
        "the sum is too far from the bound for a proof of 64 bits; choose a nearer bound, with fewer decimals"
    )]
    TooFar,
    /// No verifier would accept the claim.
    #[error("the claim would be invalid: {0}")]
    Invalid(#[from] ClaimError),
}

impl Claim {
    /// Proves that the amounts of `excerpts` add up to within `bounds`. `seed` must be random.
    ///
    /// Each of the returned signers must then [`sign`](Claim::sign), in that order.
    ///
    /// # Errors
    /// [`ProveError`], also if the claim is false.
    pub fn prove(
        reader: String,
        bounds: Bounds,
        excerpts: &[Excerpt],
        seed: &[u8; 32],
    ) -> Result<(Self, Checked), ProveError> {
        let responses = excerpts.iter().map(|it| it.stored.clone()).collect();
        let mut claim =
            Self { reader, bounds, responses, range_proofs: Vec::new(), signatures: Vec::new() };
        claim.check_form()?;
        let (_, checked) = claim.read_responses()?;
        let amounts = || excerpts.iter().flat_map(|it| &it.amounts);
        let scale = bounds.scale(amounts().map(|(_, decimals)| *decimals));
        let sum = amounts().try_fold(0_i128, |sum, (opening, decimals)| {
            sum.checked_add(i128::from(opening.units) * 10_i128.pow((scale - decimals).into()))
        });
        let blinding: Scalar =
            amounts().map(|(it, decimals)| it.blinding * power_of_ten(scale - decimals)).sum();
        let statement = Digest::of(&claim.statement());
        for (side, bound) in bounds.sides() {
            let (sum, bound) = sum.zip(bound.units(scale)).ok_or(ProveError::TooFar)?;
            let blinding = match side {
                Side::Lower if sum < bound => return Err(ProveError::Below),
                Side::Upper if sum > bound => return Err(ProveError::Above),
                Side::Lower => blinding,
                Side::Upper => -blinding,
            };
            let distance = u64::try_from(sum.abs_diff(bound)).ok();
            let proof =
                distance.and_then(|it| Range { statement, side }.prove(it, &blinding, seed));
            claim.range_proofs.push(proof.ok_or(ProveError::TooFar)?);
        }
        if (claim.signed_bytes().len() + 64 * checked.signers.len()) as u64 > limits::CLAIM_MAX {
            return Err(ClaimError::Malformed("it is too large").into());
        }
        Ok((claim, checked))
    }

    /// [CLM-8] Adds the signature of a caller.
    pub fn sign(&mut self, caller: &SigningKey) {
        self.signatures.push(caller.sign(uses::CLAIM, &Digest::of(&self.signed_bytes()).0));
    }
}
