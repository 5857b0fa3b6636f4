//! What the receipts of a message say of its entry in the node's log: `cmtp-spec/spec/18-log.md`.

use cmtp_spec::JournalMode;

use super::Verifier;
use crate::log::{CheckpointError, Cosigned, LogProof, LogProofError, VerifierKey};
use crate::message::{Fault, Invalid, LogInclusion, Place};
use crate::seal::Seal;

impl Verifier {
    /// [LOG-18] Says what is known of the entry in the log, and checks the proof that the seal carries, where it does.
    pub(crate) fn check_inclusion(&self, seal: &Seal) -> Result<LogInclusion, Invalid> {
        let at = |fault| Invalid { place: Place::Seal, fault };
        let proof_fault = |error: LogProofError| at(Fault::Proof(error));
        let (receipt, proof) = match (&seal.receipt, &seal.proof) {
            (None, None) => return Ok(LogInclusion::Unlogged),
            // [LOG-11] Without R0 nothing says which entry the proof is of.
            (None, Some(_)) => return Err(at(Fault::OtherProof)),
            (Some(receipt), None) if receipt.statement.mode == JournalMode::NONE => {
                return Ok(LogInclusion::Unlogged);
            }
            (Some(_), None) => return Ok(LogInclusion::Promised),
            (Some(receipt), Some(proof)) => (receipt, proof),
        };
        let text = std::str::from_utf8(proof)
            .map_err(|_text| at(Fault::Proof(LogProofError::Malformed)))?;
        let proof = LogProof::parse(text).map_err(proof_fault)?;
        let origin = proof.checkpoint.untrusted().origin.clone();
        // [LOG-11] Where R0 names an index, the proof MUST be of that index in the log that R0 names.
        let names_index = receipt.statement.first_index.is_some();
        let is_other =
            receipt.index() != Some(proof.index) || receipt.statement.log_origin != origin;
        if names_index && is_other {
            return Err(at(Fault::OtherProof));
        }
        let leaf = receipt.entry(self.status, self.chain.length(), seal.hash).leaf();
        proof.verify_path(leaf).map_err(proof_fault)?;
        let Some(logs) = self.log_keys(&origin) else { return Ok(LogInclusion::NotChecked) };
        if !proof.checkpoint.is_signed_by_any(&logs).map_err(|error| proof_fault(error.into()))? {
            return Err(proof_fault(CheckpointError::NotSigned.into()));
        }
        let (index, size) = (proof.index, proof.checkpoint.untrusted().size);
        let Some(policy) = self.policy.as_ref().filter(|policy| policy.asks_for_witnesses()) else {
            return Ok(LogInclusion::Logged { index, size });
        };
        let cosigned =
            policy.judge(&proof.checkpoint).map_err(|error| proof_fault(error.into()))?;
        Ok(match cosigned {
            Cosigned { witnesses, is_quorum: true, is_log: true } => {
                LogInclusion::Witnessed { index, size, witnesses }
            }
            _ => LogInclusion::Logged { index, size },
        })
    }

    /// By which a checkpoint of this origin may be signed: the node's key list says it, and where none is known, the policy.
    /// `None` where nobody does.
    fn log_keys(&self, origin: &str) -> Option<Vec<VerifierKey>> {
        // [LOG-11] The checkpoint MUST be of a log of the node, and signed by a key of its list with use `log`.
        if let Some(keys) = &self.keys {
            return Some(keys.log_keys(origin));
        }
        let logs = self.policy.iter().flat_map(|policy| &policy.logs);
        let logs: Vec<_> = logs.filter(|log| log.name() == origin).cloned().collect();
        (!logs.is_empty()).then_some(logs)
    }
}
