//! The signed exports of a door's proofs, made while the operator still cooperates.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use bytes::Bytes;
use cmtp_client_core::evidence::{
    Container, EvidenceSource, Export, ExportFormat, ProofRequest, SignedStatement,
};
use cmtp_client_core::https::{HeaderMap, HttpsUrl};
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{Fqmn, Layer, Pattern, Seal, Unverified};
use cmtp_spec::FieldIndex;
use cmtp_view::{Expectations, evaluate};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::proofs::reader::{read_origin, read_seal};
use crate::proofs::{Amender, Attachment, ProofFile};
use crate::upkeep::inclusion::{is_in_log_of, request, with_inclusion};
use crate::upkeep::retries::{Failure, Job};
use crate::upkeep::task::blocking;

/// Stores an ASiC-E container beside each proof of some targets.
#[derive(Clone)]
pub(super) struct Exporter {
    source: EvidenceSource,
    store: Amender,
    patterns: Vec<Pattern>,
    /// Each export has a few copies of its proof in memory.
    turns: Arc<Semaphore>,
    /// The warnings that were logged. A node can make up any number, so there is a limit.
    warned: Arc<Mutex<HashSet<String>>>,
}

impl Job for Exporter {
    const EVIDENCE: &'static str = "signed export";

    fn space(&self, directory: &Path, file: &ProofFile) -> Option<u64> {
        // A container has the proof, and its bodies again.
        let bytes = if self.is_wanted(directory, file).unwrap_or_default() {
            2 * file.size + SIGNATURE_SPACE
        } else {
            0
        };
        (!Attachment::Export.path(directory, file.id).exists()).then_some(bytes)
    }

    async fn run(&self, file: ProofFile) -> Result<(), Failure> {
        let this = self.clone();
        let wanted_seal = blocking(move || {
            let directory = this.store.path();
            let is_wanted = this.is_wanted(directory, &file)?;
            // The node limits the signatures of a caller.
            is_wanted
                .then(|| this.store.check_disk().and_then(|()| read_seal(directory, &file)))
                .transpose()
        });
        let Some((seal, _)) = wanted_seal.await? else { return Ok(()) };
        if !is_in_log_of(&self.source, &seal).await {
            return Ok(());
        }
        let exported = match file.is_complete {
            true => self.export(file, &seal).await,
            false => self.export_ended(file).await,
        };
        exported.map_err(|error| Failure::of(&file, &seal, error))
    }
}

impl Exporter {
    pub(super) fn new(source: EvidenceSource, store: Amender, patterns: Vec<Pattern>) -> Self {
        Self { source, store, patterns, turns: Arc::new(Semaphore::new(2)), warned: Arc::default() }
    }

    fn is_wanted(&self, directory: &Path, file: &ProofFile) -> io::Result<bool> {
        Ok(!Attachment::Export.path(directory, file.id).exists()
            && read_origin(&file.path(directory))?
                .is_some_and(|origin| matches(&self.patterns, &origin)))
    }

    /// Fetches the export of a partial proof's call from its link, once the node has ended that call.
    async fn export_ended(&self, file: ProofFile) -> io::Result<()> {
        let EvidenceSource::Https(node) = &self.source else { return Ok(()) };
        let path = Attachment::Link.path(self.store.path(), file.id);
        let link = blocking(move || fs::read_to_string(path)).await?;
        let link: HttpsUrl = link.parse().map_err(io::Error::other)?;
        let _turn = self.turns.acquire().await;
        let link = link.with_path(link.path(), Some("format=asice"));
        let response = node.download(&link, HeaderMap::new()).await.map_err(io::Error::other)?;
        match response.status.as_u16() {
            200 => {}
            401 | 403 | 404 | 410 | 422 => {
                self.store
                    .warn(format!("can't export the partial proof of {}: {response}", file.id));
                return Ok(());
            }
            _ => return Err(io::Error::other(response.to_string())),
        }
        let store = self.store.clone();
        blocking(move || {
            let start = evaluate(fs::read(file.path(store.path()))?, &Expectations::default());
            let container =
                Container::open(&response.body).transpose().map_err(io::Error::other)?;
            if !container
                .zip(start.partial())
                .is_some_and(|(it, start)| it.begins_with(&start.replay))
            {
                return Err(io::Error::other("the node has sent the export of another call"));
            }
            store.attach(Attachment::Export, [(file.id, response.body.into())].into_iter())
        })
        .await
    }

    async fn export(&self, file: ProofFile, seal: &Seal) -> io::Result<()> {
        let is_marked = async || {
            io::Result::Ok(
                self.source.key_list(seal).await.map_err(io::Error::other)?.is_marked(&seal.key),
            )
        };
        let proved = match seal.proof.is_some() && !is_marked().await? {
            true => seal.clone(),
            false => with_inclusion(&self.source, seal).await?,
        };
        if file.size + proved.proof.as_ref().map_or(0, Bytes::len) as u64
            > self.source.body_max().await.map_err(io::Error::other)?
        {
            let cause = "it exceeds the node's body-max; withhold its bodies with `cmtp disclose`, and export that";
            self.store.warn(format!("can't export the proof of {}: {cause}", file.id));
            return Ok(());
        }
        let _turn = self.turns.acquire().await;
        let path = file.path(self.store.path());
        let (export, stored) = blocking(move || prepare(fs::read(path)?, proved)).await?;
        let response = request(&self.source, ProofRequest::export(FORMAT, stored), seal).await?;
        let store = self.store.clone();
        let warnings = blocking(move || {
            let signed = SignedStatement::parse(&response)
                .ok_or_else(|| io::Error::other("its response is malformed"))?;
            let exported = export.assemble(&signed).map_err(io::Error::other)?;
            store.attach(Attachment::Export, [(file.id, exported.file)].into_iter())?;
            Ok(exported.warnings)
        });
        for warning in warnings.await? {
            let mut warned = self.warned.lock();
            if warned.len() < WARNINGS_MAX && warned.insert(warning.clone()) {
                self.store.warn(format!("the export of {}: {warning}", file.id));
            }
        }
        Ok(())
    }
}

/// Returns the export of `stored`, and that file with the seal `proved`.
fn prepare(stored: Vec<u8>, proved: Seal) -> io::Result<(Export, Bytes)> {
    let mut message = Unverified::from_stored(stored).map_err(io::Error::other)?.into_untrusted();
    message.seal = proved;
    let expected =
        message.seal.keys.as_ref().map(|it| Expectations::of_node(it.root)).unwrap_or_default();
    let stored = message.to_stored();
    Ok((Export::new(FORMAT, stored.clone(), &expected).map_err(io::Error::other)?, stored))
}

/// Returns whether a pattern covers the target of `origin`, at the node or at its peer.
fn matches(patterns: &[Pattern], origin: &Layer) -> bool {
    let own = || Fqmn::parse_target(origin.text(FieldIndex::TARGET)?).ok();
    let target = ForwardedTarget::of(origin).map(|it| it.inner).or_else(own);
    target.is_some_and(|target| patterns.iter().any(|pattern| pattern.covers(&target)))
}

const FORMAT: ExportFormat = ExportFormat::Asice;
/// The certificates, revocation lists and timestamp of a usual container, in bytes.
const SIGNATURE_SPACE: u64 = 16 << 10;
const WARNINGS_MAX: usize = 16;
