//! `cmtp call` with an `https://` URL.

use std::io::{self, Read as _, Write};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::BytesMut;
use clap::ColorChoice;
use cmtp_base::files::write_whole_with;
use cmtp_client::evidence::EvidenceSource;
use cmtp_client::https::{
    HeaderName, HeaderValue, HttpsError, HttpsNode, HttpsRequest, HttpsResponse, HttpsUrl,
    ProvedResponse,
};
use cmtp_client::{CallTargetError, Existing, WriteProgress, write_whole};
use cmtp_codec::http::{is_reserved, is_safe_method, is_signature, is_supported_method};
use cmtp_codec::log::Policy;
use cmtp_codec::{Frame, KeyList, Layer, Link, StoredHeader, Unverified};
use cmtp_spec::{FieldIndex, LayerFlags, Status};

use crate::commands::call::Call;
use crate::connect::block_on;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::inclusion;
use crate::proof_file::{Proof, ProofFile};
use crate::recording::Recording;
use crate::rejection::UNKNOWN;
use crate::terminal::{self, BodyOut, say};
use crate::writes;

impl Call {
    pub(super) fn call_https(&self, url: &HttpsUrl, color: ColorChoice) -> Outcome {
        let mut request = self.https_request(url)?;
        request.patience = Some(Duration::from_secs(self.timeout));
        let file = ProofFile::new(self.save.as_deref())?;
        let is_write = !is_safe_method(request.method.as_str());
        let report = |progress| {
            if is_write {
                writes::record(ID, progress);
            }
        };
        let failure = |error: HttpsError| {
            let is_unknown = is_write && error.may_have_arrived();
            let failure = crate::https::failure(error);
            if is_unknown {
                failure.with_advice(&format!("{UNKNOWN}; check that before you repeat it"))
            } else {
                failure
            }
        };
        let policy = self.policy.as_deref().map(inclusion::read_policy).transpose()?;
        let starting = async {
            let node = self.caller.open_https(url).await?;
            report(WriteProgress::Sent);
            let response = node.call(request).await;
            if response.as_ref().is_err_and(|error| !error.may_have_arrived()) {
                writes::forget(ID);
            }
            Outcome::Ok((response, node))
        };
        let outcome = block_on(async {
            let mut shutdown = catch_signals()?;
            let (response, node) = match shutdown.or(starting).await {
                Ok(started) => started?,
                Err(signal) => return Ok(Exit::stopped_by(signal)),
            };
            let (mut response, objection) = match response {
                Err(HttpsError::Unusable { cause, evidence, .. }) => (*evidence, Some(cause)),
                Err(error) => return Err(failure(error)),
                Ok(HttpsResponse::Proved(response)) => (*response, None),
                Ok(HttpsResponse::Unproved(rejection)) => {
                    say!("cmtp: {rejection}\ncmtp: this response has no proof");
                    return Ok(if rejection.status.is_client_error() {
                        Exit::Rejected
                    } else {
                        Exit::NoNode
                    });
                }
            };
            for name in response.added_headers() {
                say!("cmtp: warning: a proxy has added the header {name}, so the proof has it too");
            }
            response.clock_warning().inspect(|warning| say!("cmtp: warning: {warning}"));
            let mut read = Read::default();
            let mut stored = file.recording();
            if let Some(cause) = objection {
                if let Some(part) = response.next().await.map_err(failure)? {
                    stored.push(&part.stored);
                    read.is_final = part.is_final;
                }
                self.save_read(&response, &read, &Rc::new(stored), &file)?;
                let failure = Failure::invalid(anyhow!(cause));
                return Err(if is_write { failure.with_advice(UNKNOWN) } else { failure });
            }
            let printed = shutdown.or(self.print_body(&mut response, &mut read, &mut stored)).await;
            let stored = Rc::new(stored);
            match &read.last {
                None if read.is_final => report(WriteProgress::Succeeded),
                Some(last)
                    if last.refuses() && last.value(FieldIndex::OUTCOME_UNKNOWN).is_none() =>
                {
                    report(WriteProgress::Rejected);
                }
                _ => {}
            }
            // No failure and no signal may cost the proof of what was printed.
            self.save_read(&response, &read, &stored, &file)?;
            match printed {
                Ok(printed) => printed?.map_err(failure)?,
                Err(signal) => return Ok(Exit::stopped_by(signal)),
            }
            if read.is_final && self.needs_layers() {
                let finishing =
                    self.finish_proof(&node, &response, stored, policy.as_ref(), color, &file);
                match shutdown.or(finishing).await {
                    Ok(finished) => finished?,
                    Err(signal) => return Ok(Exit::stopped_by(signal)),
                }
            } else if read.is_final {
                file.save(|| Proof::Recorded(stored))?;
            }
            Ok(read.last.map_or(Exit::Success, |last| exit_after(&last, is_write)))
        });
        file.finish(outcome)
    }

    fn https_request(&self, url: &HttpsUrl) -> anyhow::Result<HttpsRequest> {
        ensure!(self.retry.is_none() && self.pending.is_none(), NO_RETRY);
        ensure!(self.words.is_empty(), CallTargetError::Arguments);
        let default = if self.has_body() { "POST" } else { "GET" };
        let method = self.method.as_deref().unwrap_or(if self.delete { "DELETE" } else { default });
        ensure!(is_supported_method(method), "the method {method} can't pass a node");
        ensure!(
            !url.path().starts_with("/.cmtp/"),
            "this is a link to a proof; download it with `cmtp collect`"
        );
        let mut request = HttpsRequest::new(method.parse()?, url.clone());
        for field in &self.fields {
            let name = field.name.as_str();
            ensure!(
                !is_reserved(name) || is_signature(name) || name == "idempotency-key",
                "the header {name} is reserved"
            );
            request
                .headers
                .append(HeaderName::try_from(name)?, HeaderValue::from_bytes(&field.value)?);
        }
        request.body = self.body()?.unwrap_or_default().into();
        request.is_recorded = self.needs_proof();
        Ok(request)
    }

    fn needs_proof(&self) -> bool {
        self.needs_layers() || self.save.is_some()
    }

    /// Prints each part once it is sealed.
    async fn print_body(
        &self,
        response: &mut ProvedResponse,
        read: &mut Read,
        stored: &mut Recording,
    ) -> Outcome<Result<(), HttpsError>> {
        let is_kept = self.needs_proof();
        let mut out = BodyOut::new();
        let result = loop {
            let part = match response.next().await {
                Ok(Some(part)) => part,
                end => break end.map(drop),
            };
            if is_kept {
                stored.push(&part.stored);
            }
            read.is_final = part.is_final;
            for body in part.bodies().filter(|_| !self.json) {
                // The reader is gone, as after `| head`, or the output has failed.
                if !out.write(body) && !is_kept && !part.is_final {
                    out.end()?;
                    return Ok(Ok(()));
                }
            }
            let is_deciding = |it: &&Layer| it.refuses() || it.has(LayerFlags::CUT);
            read.last = part
                .links
                .iter()
                .filter_map(Link::layer)
                .rfind(is_deciding)
                .cloned()
                .or(read.last.take());
        };
        self.end_body(out, result.is_ok() && read.last.is_none())?;
        Ok(result)
    }

    async fn finish_proof(
        &self,
        node: &HttpsNode,
        response: &ProvedResponse,
        stored: Rc<Recording>,
        policy: Option<&Arc<Policy>>,
        color: ColorChoice,
        file: &ProofFile<'_>,
    ) -> Outcome<()> {
        let root = response.keys().map(|it| it.root);
        let bytes = stored.to_vec().context("can't read the proof's temporary file")?;
        drop(stored);
        let message = Unverified::from_stored(bytes).map_err(Failure::invalid)?;
        let replay = message.verify(root.as_ref()).map_err(Failure::invalid)?;
        let source = EvidenceSource::Https(node.clone());
        let limit = Duration::from_secs(self.timeout);
        let replay = inclusion::with_receipt(&source, &replay, self.receipt, policy, limit).await?;
        self.print_proof(
            &replay,
            response.secrets().iter(),
            terminal::style(&io::stderr(), color),
            file,
        )
    }

    /// Gives `file` its proof. Without a final seal, writes the sealed part, the key list and the link beside it.
    fn save_read(
        &self,
        response: &ProvedResponse,
        read: &Read,
        stored: &Rc<Recording>,
        file: &ProofFile<'_>,
    ) -> anyhow::Result<()> {
        let Some(path) = &self.save else { return Ok(()) };
        if read.is_final {
            file.hold(|| Proof::Recorded(Rc::clone(stored)));
            return Ok(());
        }
        // [STO-12]
        let mut list = BytesMut::new();
        response.keys().inspect(|keys| Frame::Keys(KeyList::clone(keys)).encode(&mut list));
        let content = |out: &mut dyn Write| -> io::Result<()> {
            let mut reader = stored.reader()?;
            io::copy(&mut reader.by_ref().take(StoredHeader::LENGTH as u64), out)?;
            out.write_all(&list)?;
            io::copy(&mut reader, out).map(drop)
        };
        let part = path.with_added_extension("part");
        write_whole_with(&part, &content, Existing::Replace)
            .with_context(|| part.display().to_string())?;
        let keys = response.keys().map(|it| it.to_bytes()).unwrap_or_default();
        let link = response.link().map(|it| ("link", format!("{it}\n").into_bytes()));
        for (suffix, content) in [("key-list", keys)].into_iter().chain(link) {
            let path = path.with_added_extension(suffix);
            write_whole(&path, &content, Existing::Replace)
                .with_context(|| path.display().to_string())?;
        }
        say!("cmtp: the sealed part is in {}.part", path.display());
        response.link().inspect(|link| say!("cmtp: the node's copy is at {link}"));
        Ok(())
    }
}

/// The part of a response that has been read.
#[derive(Default)]
struct Read {
    is_final: bool,
    /// The last layer with an error or a cut.
    last: Option<Layer>,
}

/// Reports the layer that has ended a response badly.
fn exit_after(last: &Layer, is_write: bool) -> Exit {
    let detail = terminal::printable(last.text(FieldIndex::DETAIL).unwrap_or_default());
    if is_write && last.value(FieldIndex::OUTCOME_UNKNOWN).is_some() {
        say!("cmtp: {UNKNOWN}");
    }
    // [INL-13]
    if last.has(LayerFlags::CUT) {
        let cause = cmtp_view::service_error_text(last, false).unwrap_or(detail);
        say!("cmtp: the stream was cut before its end: {cause}");
        return Exit::Cut;
    }
    match cmtp_view::service_error_text(last, false) {
        Some(error) => say!("cmtp: {error}"),
        None => say!("cmtp: {} {detail}", last.status.0),
    }
    if last.status >= Status::BAD_REQUEST { Exit::Rejected } else { Exit::Success }
}

/// Replaces the message ID of the one request, which only its response has.
const ID: [u8; 16] = [0; 16];
const NO_RETRY: &str = "--retry and --pending need a cmtp:// URL; over HTTPS, a second attempt would run a write twice";
