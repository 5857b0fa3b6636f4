//! The inclusion proofs and cosignatures of a door's proofs.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::{Bytes, BytesMut};
use cmtp_client_core::evidence::{EvidenceSource, ProofRequest, ProofRequestError};
use cmtp_client_core::may_have_signed;
use cmtp_codec::log::{LogProof, Policy};
use cmtp_codec::{Frame, LogInclusion, Part, Seal, Verifier};
use cmtp_spec::{JournalMode, KeyUse};
use tokio::time::timeout;

use crate::proofs::reader::{PartReader, read_seal};
use crate::proofs::{Amender, Attachment, ProofFile};
use crate::upkeep::retries::{Failure, Job};
use crate::upkeep::task::blocking;

/// Adds an inclusion proof that meets a policy to each proof.
#[derive(Clone)]
pub(super) struct Prover {
    pub(super) source: EvidenceSource,
    pub(super) store: Amender,
    pub(super) policy: Arc<Policy>,
}

impl Job for Prover {
    const EVIDENCE: &'static str = "witnessed checkpoint";

    /// A proof mostly grows within its last block.
    fn space(&self, _directory: &Path, _file: &ProofFile) -> Option<u64> {
        Some(0)
    }

    async fn run(&self, file: ProofFile) -> Result<(), Failure> {
        if !file.is_complete {
            return Ok(());
        }
        let store = self.store.clone();
        let (seal, start) = blocking(move || read_seal(store.path(), &file)).await?;
        if !is_in_log_of(&self.source, &seal).await {
            return Ok(());
        }
        self.prove(file, &seal, start).await.map_err(|error| Failure::of(&file, &seal, error))
    }
}

impl Prover {
    /// `start` is the offset of the frame of `seal`.
    async fn prove(&self, file: ProofFile, seal: &Seal, start: u64) -> io::Result<()> {
        if self.is_met(seal) {
            return Ok(());
        }
        let proved = match with_inclusion(&self.source, seal).await {
            // The witnesses still show that the node has logged it.
            Err(error)
                if matches!(
                    error.get_ref().and_then(|it| it.downcast_ref()),
                    Some(ProofRequestError::AfterMark)
                ) =>
            {
                let proof = request(&self.source, ProofRequest::inclusion(seal), seal).await?;
                Seal { proof: Some(proof), ..seal.clone() }
            }
            proved => proved?,
        };
        if is_authentic(seal) && !is_authentic(&proved) {
            return Err(io::Error::other(
                "the node's proof is not under the mark for its stolen key",
            ));
        }
        let (this, checked) = (self.clone(), proved.clone());
        let is_met = blocking(move || this.verify(&file, checked)).await?;
        // A proof without the witnesses is better than none, but must not replace one.
        if is_met || seal.proof.is_none() {
            let (this, old) = (self.clone(), seal.clone());
            blocking(move || this.replace(&file, &old, proved, start)).await?;
        }
        is_met.then_some(()).ok_or_else(|| io::Error::other(NOT_WITNESSED))
    }

    /// Replaces the seal `old` of `file` at offset `start`, and keeps any cosignatures that `new` lacks.
    fn replace(&self, file: &ProofFile, old: &Seal, new: Seal, start: u64) -> io::Result<()> {
        // The node can send any line in a witness's name, and an earlier time is worth more.
        if !cosignatures(old).is_subset(&cosignatures(&new)) {
            let (kept, earlier) = (
                Attachment::Inclusion.path(self.store.path(), file.id),
                proof_text(old).as_bytes(),
            );
            self.store.attach(Attachment::Inclusion, [(file.id, earlier.to_vec())].into_iter())?;
            if fs::read(kept)? != earlier {
                self.store.warn(format!("the proof of {} keeps the cosignatures of earlier witnesses, and does not meet the policy", file.id));
                return Ok(());
            }
        }
        let mut frame = BytesMut::new();
        Frame::Seal(Box::new(new)).encode(&mut frame);
        self.store.replace_end(file, start, &frame)
    }

    /// Returns whether the checkpoint of a stored proof, which was verified before, meets the policy.
    fn is_met(&self, seal: &Seal) -> bool {
        let proof = LogProof::parse(proof_text(seal)).ok();
        proof
            .and_then(|it| self.policy.judge(&it.checkpoint).ok())
            .is_some_and(|it| it.is_quorum && it.is_log)
    }

    /// Verifies the layers of `file` under `seal`, and returns whether that meets the policy.
    fn verify(&self, file: &ProofFile, seal: Seal) -> io::Result<bool> {
        let keys = seal.keys.clone().and_then(|it| it.verify().ok()).map(Arc::new);
        let mut verifier =
            Verifier::new(keys.as_ref().map(|it| it.root), keys).under(Arc::clone(&self.policy));
        let mut parts = PartReader::open(&file.path(self.store.path()))?;
        loop {
            match parts.next()? {
                Part::Link(link) => drop(verifier.link(*link).map_err(io::Error::other)?),
                Part::Seal(_) => break,
                _ => {}
            }
        }
        Ok(match verifier.seal(seal).map_err(io::Error::other)?.standing {
            LogInclusion::Witnessed { .. } => true,
            LogInclusion::Logged { .. } => !self.policy.asks_for_witnesses(),
            _ => false,
        })
    }
}

/// Returns `seal` with an inclusion proof. For a key that was declared stolen, that is one under the mark, with the
/// key list that has the mark.
pub(super) async fn with_inclusion(source: &EvidenceSource, seal: &Seal) -> io::Result<Seal> {
    let proving = async {
        let keys = source.key_list(seal).await.map_err(io::Error::other)?;
        let proof = Some(source.prove(seal, &keys).await.map_err(io::Error::other)?);
        // A timestamp of a checkpoint counts only under a list with its log's key.
        let mut log_keys =
            seal.keys.iter().flat_map(|it| &it.keys).filter(|it| it.key_use == KeyUse::LOG);
        let is_needed =
            keys.is_marked(&seal.key) && log_keys.all(|it| keys.lists(KeyUse::LOG, &it.key));
        let keys = is_needed.then(|| (*keys).clone().into_inner());
        Ok(Seal { proof, keys: keys.or_else(|| seal.keys.clone()), ..seal.clone() })
    };
    timeout(TIMEOUT, proving).await?
}

/// Returns whether the key list of `seal` trusts it, which for a marked key depends on its proof.
fn is_authentic(seal: &Seal) -> bool {
    let keys = seal.keys.clone().and_then(|it| it.verify().ok());
    keys.is_some_and(|keys| keys.allows_seal(seal) && keys.status_of(seal, &keys).is_trusted())
}

/// Returns the signature lines in the inclusion proof of `seal`, apart from those of the log and a cluster's members.
fn cosignatures(seal: &Seal) -> BTreeSet<&str> {
    let lines = proof_text(seal).lines().filter_map(|line| line.strip_prefix("\u{2014} "));
    lines.filter(|line| !line.starts_with("cmtp/")).collect()
}

fn proof_text(seal: &Seal) -> &str {
    seal.proof.as_deref().and_then(|it| str::from_utf8(it).ok()).unwrap_or_default()
}

/// Returns whether `source` has promised to log `seal`. A directory may have the proofs
/// of several nodes.
pub(super) async fn is_in_log_of(source: &EvidenceSource, seal: &Seal) -> bool {
    let statement = seal.receipt.as_ref().map(|it| &it.statement);
    let is_logged = statement.is_some_and(|it| it.mode != JournalMode::NONE && it.merge_delay > 0);
    is_logged && may_have_signed(source, seal).await
}

/// Sends a request, with a limit on the wait for the node.
pub(super) async fn request(
    source: &EvidenceSource,
    request: ProofRequest,
    seal: &Seal,
) -> io::Result<Bytes> {
    let result: Result<_, ProofRequestError> = timeout(TIMEOUT, source.send(request, seal)).await?;
    result.map_err(io::Error::other)
}

const NOT_WITNESSED: &str = "the policy's witnesses have not cosigned a checkpoint with it, or the policy does not list the node's log";
const TIMEOUT: Duration = Duration::from_secs(40);
