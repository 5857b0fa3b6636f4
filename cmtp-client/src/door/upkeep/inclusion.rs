//! The inclusion proofs and cosignatures of a door's proofs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cmtp_codec::log::Policy;
use cmtp_codec::{Frame, LogInclusion, Part, Seal, Verifier};
use cmtp_spec::JournalMode;
use tokio::time::timeout;

use crate::connection::channel::Channel;
use crate::door::proofs::reader::{PartReader, read_seal};
use crate::door::proofs::{Amender, ProofFile};
use crate::door::upkeep::retries::{Failure, Job};
use crate::door::upkeep::task::blocking;
use crate::evidence::{ProofRequest, ProofRequestError};

/// Adds an inclusion proof that meets a policy to each proof.
#[derive(Clone)]
pub(super) struct Prover {
    pub(super) channel: Channel,
    pub(super) store: Amender,
    pub(super) policy: Arc<Policy>,
}

impl Job for Prover {
    const EVIDENCE: &'static str = "witnessed checkpoint";

    async fn run(&self, file: ProofFile) -> Result<(), Failure> {
        let path = file.path(self.store.path());
        let (seal, start) = blocking(move || read_seal(&path)).await?;
        if !is_in_log_of(&self.channel, &seal).await {
            return Ok(());
        }
        self.prove(file, &seal, start).await.map_err(|error| Failure::of(&file, &seal, error))
    }
}

impl Prover {
    /// `start` is the offset of the frame of `seal`.
    async fn prove(&self, file: ProofFile, seal: &Seal, start: u64) -> io::Result<()> {
        let check = async |seal: Seal| {
            let this = self.clone();
            blocking(move || this.meets_policy(&file, seal)).await
        };
        if seal.proof.is_some() && check(seal.clone()).await? {
            return Ok(());
        }
        let proof = request(&self.channel, ProofRequest::inclusion(seal)).await?;
        let proved = Seal { proof: Some(proof), ..seal.clone() };
        let is_met = check(proved.clone()).await?;
        // A proof without the witnesses is better than none, but must not replace one.
        if is_met || seal.proof.is_none() {
            let (store, mut frame) = (self.store.clone(), BytesMut::new());
            Frame::Seal(Box::new(proved)).encode(&mut frame);
            blocking(move || store.replace_end(&file, start, &frame)).await?;
        }
        is_met.then_some(()).ok_or_else(|| io::Error::other(NOT_WITNESSED))
    }

    /// Verifies the layers of `file` under `seal`.
    fn meets_policy(&self, file: &ProofFile, seal: Seal) -> io::Result<bool> {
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

/// Returns whether the node of `channel` has promised to log `seal`. A directory may have the proofs
/// of several nodes.
pub(super) async fn is_in_log_of(channel: &Channel, seal: &Seal) -> bool {
    let statement = seal.receipt.as_ref().map(|it| &it.statement);
    let is_logged = statement.is_some_and(|it| it.mode != JournalMode::NONE && it.merge_delay > 0);
    let own = seal.keys.as_ref().map(|it| it.root);
    is_logged && channel.node().await.is_none_or(|node| Some(node) == own)
}

/// Sends a request, with a limit on the wait for the node.
pub(super) async fn request(channel: &Channel, request: ProofRequest) -> io::Result<Bytes> {
    let result: Result<_, ProofRequestError> = timeout(TIMEOUT, request.send(channel)).await?;
    result.map_err(io::Error::other)
}

const NOT_WITNESSED: &str = "the policy's witnesses have not cosigned a checkpoint with it, or the policy does not list the node's log";
const TIMEOUT: Duration = Duration::from_secs(40);
