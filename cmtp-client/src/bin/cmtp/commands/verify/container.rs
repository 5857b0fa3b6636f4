//! `cmtp verify` for an export in an ASiC-E container.

use anyhow::bail;
use clap::Args;
use cmtp_client::evidence::{Container, ContainerError};
use cmtp_view::{Roots, TimestampOptions, printable};
use serde_json::{Value, json};

use crate::stamps;

/// The options that apply only to an export.
#[derive(Args)]
pub(super) struct ExpectedSigner {
    /// Certificates to trust as issuers of an export's signer, in PEM or DER. Exits 5 if none issued it. Check
    /// the signer's name yourself.
    #[arg(long, value_name = "FILE")]
    export_roots: Option<String>,
}

/// An intact export, whose signer is yet to be checked.
pub(super) struct OpenExport {
    pub(super) container: Container,
    roots: Option<Roots>,
}

/// The result for the signer of an export.
pub(super) struct CheckedExport {
    /// The subject of its certificate, which is not escaped.
    signer: String,
    /// `None` without `--export-roots`. The error is safe for a terminal.
    trust: Option<Result<(), String>>,
    is_plain: bool,
    note: Option<String>,
}

impl ExpectedSigner {
    /// Verifies `bytes`, the content of `file`, if they are a container. Fails for a usage error.
    pub(super) fn open(
        &self,
        file: &str,
        bytes: &[u8],
    ) -> anyhow::Result<Result<Option<OpenExport>, ContainerError>> {
        let roots = self
            .export_roots
            .as_deref()
            .map(|it| stamps::read_certificates("--export-roots", it))
            .transpose()?;
        let opened = Container::open(bytes);
        if opened.is_none() && roots.is_some() {
            bail!("{file} is not an .asice export, so --export-roots does not apply");
        }
        Ok(opened.transpose().map(|it| it.map(|container| OpenExport { container, roots })))
    }
}

impl OpenExport {
    /// Checks the signer's certificate at the time of a trusted timestamp, or else now.
    pub(super) fn check(self, timestamps: &TimestampOptions) -> CheckedExport {
        let Container { signature, is_plain, note, .. } = self.container;
        let is_trusted =
            |it: &&_| timestamps.roots.as_ref().is_some_and(|roots| roots.check(it).is_ok());
        let time = signature
            .timestamp()
            .and_then(|it| it.as_ref().ok())
            .filter(is_trusted)
            .map_or(timestamps.now, |it| it.time());
        let trust = self.roots.map(|roots| roots.check_signer(&signature, time));
        let trust = trust.map(|result| result.map_err(|error| printable(&error.to_string())));
        CheckedExport { signer: signature.signer().name(), trust, is_plain, note }
    }
}

impl CheckedExport {
    /// Returns whether a signer that the user trusts has signed all of it.
    pub(super) fn is_trusted(&self) -> bool {
        self.is_plain && self.trust == Some(Ok(()))
    }

    /// Returns the verdict and its cause, if the container is ambiguous, or its signer is not trusted although that
    /// is required.
    pub(super) fn objection(&self) -> Option<(&'static str, &str)> {
        if !self.is_plain {
            return Some(("authentic, but the export was repacked", REPACKED));
        }
        let fault = self.trust.as_ref()?.as_ref().err()?;
        Some(("authentic, but the export's signer is not trusted", fault))
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let signer = printable(&self.signer);
        let line = match &self.trust {
            Some(Ok(())) => {
                format!("exported by {signer}, says a trusted issuer; revocation is not checked")
            }
            Some(Err(fault)) => format!("the export claims to be by {signer}, but {fault}"),
            None => {
                format!("the export claims to be by {signer}; to check that, pass --export-roots")
            }
        };
        [line].into_iter().chain(self.note.clone()).collect()
    }

    pub(super) fn json(&self) -> Value {
        let (status, fault) = match &self.trust {
            Some(Ok(())) => ("trusted", None),
            Some(Err(fault)) => ("rejected", Some(fault)),
            None => ("not-checked", None),
        };
        json!({ "signer": self.signer, "status": status, "fault": fault, "is_repacked": !self.is_plain, "note": self.note })
    }
}

const REPACKED: &str = "it has further parts, which are not checked, and other programs may unpack other files from \
                        it; rely only on this output, or ask for the original";
