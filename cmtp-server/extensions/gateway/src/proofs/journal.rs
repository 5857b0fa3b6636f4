//! Proofs from the journal, in the stored form of `cmtp-spec/spec/12-stored.md`.

mod archived;
mod evidence;
mod journalled;
mod pieces;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use bytes::{Bytes, BytesMut};
use cmtp_client_core::in_process::JournalIndex;
use cmtp_client_door::{CallResponse, Problem, ProofFile};
use cmtp_codec::http::{ApiName, Attribution, DoorUser};
use cmtp_codec::{Frame, KeyList, Receipt, Seal, Unverified, Verified};
use cmtp_server_builtin::evidence::log::Wanted;
use cmtp_server_core::access::rule::check_not_removed;
use cmtp_server_node::Node;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use uuid::Uuid;

pub use self::archived::ArchiveReader;
use self::pieces::{Missing, Piece, Pieces, ProofQuery, SecretForm};
use crate::in_process::{Current, InProcess, problem};
use crate::link::{LinkHolder, ProofLink};
use crate::proofs::{Format, Proof, ProofOwner, ProofSource, incomplete, not_yours, unreadable};
use crate::users::api_credential::ApiCredential;

/// The proofs of one API's calls.
#[derive(Debug, Clone)]
pub struct JournalProofs {
    node: Arc<InProcess>,
    api: ApiName,
}

/// The proof of one call, whose reader the console has authorized. It withholds each part with a secret.
#[derive(Debug, Clone)]
pub struct CallProof {
    proofs: JournalProofs,
    id: [u8; 16],
    begin: u64,
    /// The number and the archive of its node, unless that is this one.
    other: Option<(u32, Arc<ArchiveReader>)>,
    secrets: SecretForm,
}

impl JournalProofs {
    pub const fn new(node: Arc<InProcess>, api: ApiName) -> Self {
        Self { node, api }
    }

    async fn read(
        &self,
        name: &str,
        ProofOwner { user, credential, .. }: &ProofOwner,
        allows_partial: bool,
    ) -> Result<Proof, Problem> {
        let current = self.node.latest()?;
        // [TEM-9] A removed user's token is still valid.
        check_not_removed(&current.node.pipeline().iam.sessions, user).map_err(problem)?;
        // [DOR-13] The MAC is checked before anything is read.
        let own = LinkHolder { api: &self.api, user, credential: credential.as_ref() };
        let anyone = LinkHolder { user: DoorUser::ANONYMOUS, credential: None, ..own };
        let found =
            [own, anyone].into_iter().find_map(|it| Some((current.links.read(name, it)?, it)));
        let ((link, until), holder) = found.ok_or_else(not_yours)?;
        let fingerprints =
            holder.credential.into_iter().flat_map(|it| current.links.fingerprints(&self.api, it));
        let credentials =
            fingerprints.map(|it| DoorUser::of(Attribution::CREDENTIAL, &it).id).collect();
        let api = current.node.fleet().map(|_| self.api.clone());
        let user = Some(holder.user.to_owned());
        Self::read_link(
            &current,
            ProofQuery {
                link,
                until,
                user,
                credentials,
                api,
                allows_partial,
                reader: None,
                secrets: SecretForm::Stored,
            },
        )
        .await
    }

    /// Returns the proof of the message that begins at the entry `begin`, for whoever asks.
    pub const fn of_call(
        self,
        id: [u8; 16],
        begin: u64,
        other: Option<(u32, Arc<ArchiveReader>)>,
    ) -> CallProof {
        CallProof { proofs: self, id, begin, other, secrets: SecretForm::Withheld }
    }

    async fn read_link(current: &Current, query: ProofQuery) -> Result<Proof, Problem> {
        current.live.check_gives_evidence().map_err(problem)?;
        let node = Arc::clone(&current.node);
        let link = query.link;
        let pieces = match link.other {
            Some(number) => {
                archived::open(node.fleet().ok_or_else(not_yours)?, number, query).await?
            }
            None => on_reader(move || journalled::open(node.pipeline(), &query)).await??,
        };
        let signer = pieces.keys.root;
        let file_name = ProofFile::name(Uuid::from_bytes(link.id), !pieces.is_open);
        let keys = pieces.is_open.then(|| KeyList::clone(&pieces.keys));
        let (start, pieces) = next(&current.node, pieces).await?;
        let length = pieces.is_none().then_some(start.len() as u64);
        let rest =
            stream::try_unfold((Arc::clone(&current.node), pieces), async |(node, pieces)| {
                let Some(pieces) = pieces else { return Ok(None) };
                let (part, pieces) = next(&node, pieces).await.map_err(io::Error::other)?;
                Ok(Some((part, (node, pieces))))
            });
        Ok(Proof { node: signer.into(), file_name, keys, length, start, rest: rest.fuse().boxed() })
    }

    /// Converts a proof that this node has just read from its journal.
    async fn convert(&self, stored: Bytes, format: Format, user: &str) -> Result<Vec<u8>, Problem> {
        let current = self.node.latest()?;
        let message =
            Unverified::from_stored(stored).map_err(|error| unreadable(io::Error::other(error)))?;
        let mut message = message.into_untrusted();
        if message.seal.keys.as_ref().is_some_and(|keys| keys.root != current.node.did()) {
            return Err(Problem::new(StatusCode::CONFLICT, OF_OTHER_NODE));
        }
        if message.seal.proof.is_none() {
            let index = message.seal.receipt.as_ref().and_then(Receipt::index);
            message.seal.proof = inclusion_proof(
                &current.node,
                current.live.keys.list(),
                &message.seal,
                index,
                CHECKPOINT_WAIT,
            )
            .await;
        }
        let logged = message.inclusion_proof().zip(message.entry());
        let (inclusion, entry) =
            logged.ok_or_else(|| Problem::new(StatusCode::CONFLICT, NOT_LOGGED))?;
        let proofs = &current.proofs;
        match format {
            Format::Inclusion => Ok(inclusion.with_entry(&entry).into_bytes()),
            Format::Stamp => proofs.stamp_file(entry.seal, inclusion.index).await.map_err(problem),
            Format::Signed(format) => {
                let caller = format!("{} {user}", self.api);
                let (export, signed) = proofs
                    .exporter
                    .sign(format, message.to_stored(), &caller)
                    .await
                    .map_err(problem)?;
                let exported = on_reader(move || export.assemble(&signed)).await?;
                Ok(exported.map_err(|error| Problem::unavailable(error.to_string()))?.file)
            }
        }
    }
}

impl ProofSource for JournalProofs {
    fn as_journal(&self) -> Option<&Self> {
        Some(self)
    }

    fn name(
        &self,
        response: &CallResponse,
        ProofOwner { user, credential, .. }: &ProofOwner,
    ) -> Option<String> {
        let JournalIndex(index) = response.journal_index?;
        let id = Uuid::try_parse_ascii(response.http.headers().get("cmtp-message-id")?.as_bytes());
        let id = id.ok()?.into_bytes();
        let current = self.node.latest().ok()?;
        let log = current.node.pipeline().ledger.journal.log_number();
        let link = ProofLink { id, log, index, other: None, token: response.link_token };
        current
            .links
            .name(link, LinkHolder { api: &self.api, user, credential: credential.as_ref() })
    }

    fn fingerprint(&self, credential: &ApiCredential) -> Result<Option<String>, Problem> {
        Ok(self.node.latest()?.links.fingerprints(&self.api, credential).next())
    }

    fn open<'a>(
        &'a self,
        name: &'a str,
        owner: &'a ProofOwner,
        allows_partial: bool,
    ) -> BoxFuture<'a, Result<Proof, Problem>> {
        self.read(name, owner, allows_partial).boxed()
    }

    fn export<'a>(
        &'a self,
        stored: Bytes,
        format: Format,
        user: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
        self.convert(stored, format, user).boxed()
    }
}

impl CallProof {
    /// Reads the texts of masked parts in place of their hashes. The result is for a display, and does not verify.
    pub fn shown(self) -> Self {
        Self { secrets: SecretForm::Shown, ..self }
    }

    pub async fn read(&self, allows_partial: bool) -> Result<Proof, Problem> {
        let current = self.proofs.node.latest()?;
        let log = current.node.pipeline().ledger.journal.log_number();
        let (other, reader) = self.other.clone().unzip();
        let query = ProofQuery {
            reader,
            link: ProofLink { id: self.id, log, index: self.begin, other, token: None },
            until: u64::MAX,
            user: None,
            credentials: Vec::new(),
            api: None,
            allows_partial,
            secrets: self.secrets,
        };
        JournalProofs::read_link(&current, query).await
    }
}

impl ProofSource for CallProof {
    fn name(&self, _response: &CallResponse, _owner: &ProofOwner) -> Option<String> {
        None
    }

    fn open<'a>(
        &'a self,
        _name: &'a str,
        _owner: &'a ProofOwner,
        allows_partial: bool,
    ) -> BoxFuture<'a, Result<Proof, Problem>> {
        self.read(allows_partial).boxed()
    }

    fn export<'a>(
        &'a self,
        stored: Bytes,
        format: Format,
        user: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
        self.proofs.export(stored, format, user)
    }
}

/// Returns the next part of a proof, and the reader unless that part is the last.
async fn next(node: &Node, mut pieces: Pieces) -> Result<(Bytes, Option<Pieces>), Problem> {
    let (piece, pieces) = match pieces.is_archived() {
        true => archived::on_reader(move || Ok((pieces.next(), pieces))).await?,
        false => on_reader(move || (pieces.next(), pieces)).await?,
    };
    let (mut frames, mut seal, index) = match piece? {
        Piece::Earlier(frames) => return Ok((frames.freeze(), Some(pieces))),
        Piece::Last { frames, seal, index } => (frames, seal, index),
        Piece::None => return Ok((Bytes::new(), None)),
    };
    if !pieces.is_archived() {
        seal.proof = inclusion_proof(node, &pieces.keys, &seal, Some(index), Duration::ZERO).await;
    }
    // A damaged log must not make the file invalid.
    if seal.proof.is_some()
        && let Err(error) = pieces.verifier.seal(Seal::clone(&seal))
    {
        tracing::warn!(%error, index, "serving a proof without its inclusion proof, which does not verify");
        seal.proof = None;
    }
    Frame::Seal(seal).encode(&mut frames);
    Ok((BytesMut::freeze(frames), None))
}

/// Runs `read` on one of a few threads, so that downloads leave the disk and the cores to calls.
async fn on_reader<T: Send + 'static>(
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    static READERS: Semaphore = Semaphore::const_new(4);
    let _reader = READERS.acquire().await;
    spawn_blocking(read).await.map_err(|error| unreadable(error.into()))
}

/// Returns the proof that entry `index` is in the log, if a checkpoint covers it within `patience`.
async fn inclusion_proof(
    node: &Node,
    keys: &Verified<KeyList>,
    seal: &Seal,
    index: Option<u64>,
    patience: Duration,
) -> Option<Bytes> {
    // [NKY-12] The seal of a key that may be stolen counts only in a marked tree.
    let mut trees = vec![None];
    if keys.is_marked(&seal.key) {
        trees = keys
            .marks()
            .map(|mark| mark.size)
            .filter(|size| Some(*size) > index)
            .map(Some)
            .collect();
        trees.sort_unstable();
    }
    // A restore may have lost the trees of some marks.
    for marked in trees {
        let wanted = Wanted { seal: seal.hash, index, marked };
        if let Ok(proof) = node.log_service().inclusion_proof(wanted, patience).await {
            return Some(proof.into());
        }
    }
    None
}

impl From<Missing> for Problem {
    fn from(missing: Missing) -> Self {
        match missing {
            Missing::Forged => not_yours(),
            Missing::Open => incomplete(),
            Missing::Erased => {
                Self::new(StatusCode::GONE, "the exchange was erased, or has expired")
            }
            Missing::Lost => {
                Self::lost("the exchange was lost when the node was restored from a backup")
            }
            Missing::LostWithNode => {
                Self::lost("the exchange was lost with the node that signed it")
            }
            Missing::NotArchived => {
                Self::unavailable("the node that signed the exchange has not archived it yet")
                    .after(RETRY_AFTER)
            }
            Missing::NoStorage => Self::unavailable(
                "another node signed the exchange, and its archive is unreachable",
            )
            .after(RETRY_AFTER),
            Missing::Unreadable(error) => unreadable(error),
        }
    }
}

const NOT_LOGGED: &str = "the node has no proof that the exchange is in its log; try again later";
const OF_OTHER_NODE: &str = "only the node that signed the exchange has this format, and another one got the request; \
                             try again if that node still runs, or download the proof itself";
/// Seconds.
const RETRY_AFTER: u64 = 5;
const CHECKPOINT_WAIT: Duration = Duration::from_secs(10);
