//! Range proofs for one number of 64 bits.

use std::sync::LazyLock;

use bulletproofs::{BulletproofGens, RangeProof};
use cmtp_spec::binding;
use curve25519_dalek_4::{RistrettoPoint, Scalar};
use merlin::Transcript;
use rand_core::{CryptoRng, RngCore};

use crate::claim::Side;
use crate::hash::Digest;
use crate::values::GENERATORS;

/// The context of one range proof.
#[derive(Clone, Copy)]
pub(super) struct Range {
    /// The SHA-256 of the claim's statement.
    pub(super) statement: Digest,
    pub(super) side: Side,
}

impl Range {
    /// Proves that the commitment to `number` with `blinding` is in the range.
    pub(super) fn prove(
        self,
        number: u64,
        blinding: &Scalar,
        seed: &[u8; 32],
    ) -> Option<[u8; PROOF_BYTES]> {
        // With the secrets in it, even a repeated seed reuses no nonce.
        let mut random = self.stream(&[seed, blinding.as_bytes(), &number.to_le_bytes()]);
        let proved = RangeProof::prove_single_with_rng(
            &VECTORS,
            &GENERATORS,
            &mut self.transcript(),
            number,
            blinding,
            BITS,
            &mut random,
        );
        proved.ok()?.0.to_bytes().try_into().ok()
    }

    /// [CLM-12] Returns whether `proof` shows that `commitment` is in the range.
    pub(super) fn verify(self, commitment: &RistrettoPoint, proof: &[u8; PROOF_BYTES]) -> bool {
        let commitment = commitment.compress();
        // The factor that combines the two equations depends on all their terms, so a prover can't choose it.
        let mut factor = self.stream(&[commitment.as_bytes(), proof]);
        RangeProof::from_bytes(proof).is_ok_and(|proof| {
            proof
                .verify_single_with_rng(
                    &VECTORS,
                    &GENERATORS,
                    &mut self.transcript(),
                    &commitment,
                    BITS,
                    &mut factor,
                )
                .is_ok()
        })
    }

    fn transcript(self) -> Transcript {
        let mut transcript = Transcript::new(binding::CLAIM_TRANSCRIPT.as_bytes());
        transcript.append_message(b"statement", &self.statement.0);
        transcript
            .append_message(b"bound", if self.side == Side::Lower { b"lower" } else { b"upper" });
        transcript
    }

    fn stream(self, inputs: &[&[u8]]) -> Stream {
        let mut transcript = self.transcript();
        inputs.iter().for_each(|input| transcript.append_message(b"stream", input));
        Stream(transcript)
    }
}

/// Pseudorandom bytes from a transcript. The codec has no other source.
struct Stream(Transcript);

impl RngCore for Stream {
    fn next_u32(&mut self) -> u32 {
        rand_core::impls::next_u32_via_fill(self)
    }

    fn next_u64(&mut self) -> u64 {
        rand_core::impls::next_u64_via_fill(self)
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        self.0.challenge_bytes(b"stream", bytes);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), rand_core::Error> {
        self.fill_bytes(bytes);
        Ok(())
    }
}

impl CryptoRng for Stream {}

pub(super) const PROOF_BYTES: usize = 672;
const BITS: usize = 64;
static VECTORS: LazyLock<BulletproofGens> = LazyLock::new(|| BulletproofGens::new(BITS, 1));
