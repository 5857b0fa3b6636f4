//! `cmtp export`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use cmtp_client::evidence::{
    self, EvidenceSource, ExportFormat, Exported, ProofRequest, SignedStatement,
};
use cmtp_client::{Existing, write_whole};
use cmtp_codec::{Message, Replay, Verdict};
use cmtp_spec::limits;
use cmtp_view::Expectations;
use serde_json::json;

use crate::caller::CallerArgs;
use crate::commands::prove::with_proof;
use crate::commands::verify;
use crate::connect::{Patience, with_source};
use crate::endpoint::AnyNodeArg;
use crate::exit::{Exit, Failure, Outcome};
use crate::inclusion;
use crate::output::Format;
use crate::terminal::{self, say};

/// Write a saved exchange in a format that other software verifies.
///
/// For sigstore and asice, the node signs a statement under its operator's certificate. That has the
/// parties, the request, the status, the time and the SHA-256 of each body. The node signs only an
/// exchange that is in its log. To leave something out, export a copy from `cmtp disclose`.
///
/// A tlog-proof shows only that an entry is in the log. It needs no node if FILE has an inclusion
/// proof, and it has the same cosignatures.
///
///   cmtp export order.cmtp cmtp://127.0.0.1 --format asice -o order.asice
///   cmtp export order.cmtp cmtp://127.0.0.1 --format sigstore -o order
///   cmtp export order.cmtp --format tlog-proof -o order.tlog-proof
///
/// Exit codes: 0 success, 2 usage error, 3 connection or trust error, 4 the node does not sign, or
/// verification failed.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Export {
    /// File from `cmtp call --save`, `cmtp proofs` or `cmtp disclose`.
    file: String,
    #[command(flatten)]
    node: AnyNodeArg,
    /// Format to write.
    #[arg(long = "format", value_name = "FORMAT")]
    kind: Kind,
    /// File to write, or for sigstore a directory. Existing files are replaced.
    #[arg(long, short, value_name = "PATH")]
    output: PathBuf,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    format: Format,
}

#[derive(Clone, Copy, ValueEnum)]
enum Kind {
    /// An ASiC-E container with the statement, the bodies and the proof, for eIDAS validators.
    Asice,
    /// A directory with a Sigstore bundle for cosign, the bodies and the proof.
    Sigstore,
    /// A C2SP tlog-proof with the log entry, for transparency log clients.
    TlogProof,
}

impl Export {
    pub(crate) fn run(self) -> Outcome {
        terminal::check_output("--output", &self.output)?;
        let bytes = terminal::read_file(&self.file, limits::STORED_MAX)?;
        if fs::canonicalize(&self.file)
            .is_ok_and(|it| fs::canonicalize(&self.output).is_ok_and(|output| output == it))
        {
            return Err(Failure::usage(anyhow!(
                "--output would replace the proof; pass another name"
            )));
        }
        let saved =
            verify::replay(bytes, self.caller.pin).map_err(|it| it.about(self.file.clone()))?;
        let format = match self.kind {
            Kind::Asice => Some(ExportFormat::Asice),
            Kind::Sigstore => Some(ExportFormat::Sigstore),
            Kind::TlogProof if saved.message.seal.proof.is_some() => {
                return self.write_inclusion(&saved);
            }
            Kind::TlogProof => None,
        };
        let url = self.node.url()?;
        with_source(&self.caller, &url, Patience::default(), async |source| {
            let (message, expected) = logged(source, &self.file, &saved).await?;
            match format {
                Some(format) => {
                    let (export, exported) =
                        sign(source, format, &self.file, &message, &expected).await?;
                    self.write_export(format, &export, exported)
                }
                None => self.write_inclusion(&*verify::replay(message.to_stored(), expected.node)?),
            }
        })
    }

    fn write_export(
        &self,
        format: ExportFormat,
        export: &evidence::Export,
        exported: Exported,
    ) -> Outcome {
        let mut files = vec![(self.output.clone(), Bytes::from(exported.file))];
        if format == ExportFormat::Sigstore {
            fs::create_dir_all(&self.output)
                .with_context(|| format!("--output {}", self.output.display()))?;
            files[0].0.push("bundle.json");
            files.extend(
                export
                    .parts()
                    .iter()
                    .map(|(name, content)| (self.output.join(name), content.clone())),
            );
        }
        files.iter().try_for_each(|(path, content)| write(path, content))?;
        exported.warnings.iter().for_each(|warning| say!("cmtp: warning: {warning}"));
        let files: Vec<_> = files.iter().map(|(path, _)| path.display().to_string()).collect();
        let text =
            format!("{}: signed by {}", terminal::printable(&files.join(", ")), exported.signer);
        self.format.print(
            &text,
            &json!({ "files": files, "signer": exported.signer, "warnings": exported.warnings }),
        )?;
        Ok(Exit::Success)
    }

    fn write_inclusion(&self, replay: &Replay) -> Outcome {
        let (proof, entry) = replay
            .message
            .inclusion_proof()
            .zip(replay.message.entry())
            .context("the file has no inclusion proof")?;
        write(&self.output, proof.with_entry(&entry).as_bytes())?;
        let file = self.output.display().to_string();
        let text =
            format!("{}: {}", terminal::printable(&file), inclusion::describe(&replay.standing));
        self.format.print(&text, &json!({ "files": [file] }))?;
        Ok(Exit::Success)
    }
}

/// Returns the message of the file `name` with an inclusion proof, and the node's keys that it verifies under.
pub(crate) async fn logged(
    source: &EvidenceSource,
    name: &str,
    saved: &Replay,
) -> Outcome<(Message, Expectations<'static>)> {
    let keys = source.key_list(&saved.message.seal).await.map_err(inclusion::failure)?;
    let mut expected = Expectations::of_node(keys.root);
    expected.key_lists.push(keys);
    let report = cmtp_view::evaluate(saved.message.to_stored(), &expected);
    let known = verify::valid(&report, expected.node.map(Into::into))
        .map_err(|it| it.about(name.to_owned()))?;
    let mut message = saved.message.clone();
    if message.seal.proof.is_none() || known.replay.verdict != Verdict::Authentic {
        message = with_proof(source, message, PROOF_TIMEOUT).await?;
    }
    Ok((message, expected))
}

/// Has the node sign the `message` of the file `name`.
pub(crate) async fn sign(
    source: &EvidenceSource,
    format: ExportFormat,
    name: &str,
    message: &Message,
    expected: &Expectations<'_>,
) -> Outcome<(evidence::Export, Exported)> {
    let stored = message.to_stored();
    let max = source.body_max().await.map_err(inclusion::failure)?;
    if stored.len() as u64 > max {
        let advice = "withhold its bodies with `cmtp disclose`, and export that copy";
        return Err(Failure::usage(anyhow!(
            "{name}: it exceeds the node's limit of {max} bytes; {advice}"
        )));
    }
    let export =
        evidence::Export::new(format, stored.clone(), expected).map_err(Failure::invalid)?;
    let response = source.send(ProofRequest::export(format, stored), &message.seal).await;
    let signed = SignedStatement::parse(&response.map_err(inclusion::failure)?)
        .context("the node's response is malformed");
    let exported = export.assemble(&signed.map_err(Failure::invalid)?).map_err(Failure::invalid)?;
    Ok((export, exported))
}

fn write(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    write_whole(path, bytes, Existing::Replace).with_context(|| path.display().to_string())
}

const PROOF_TIMEOUT: Duration = Duration::from_secs(30);
