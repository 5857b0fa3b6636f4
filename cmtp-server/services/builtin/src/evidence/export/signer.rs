//! The operator's key for exports, in a file or behind a command.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use cmtp_base::pem::{self, CertificateError};
use cmtp_client_core::evidence::{Credentials, TsaError};
use cmtp_codec::Digest;
use cmtp_pki::{Certificate, RevocationList};
use cmtp_server_core::config::ExportSettings;
use cmtp_server_store::clock;
use rustix::process::{Pid, Signal, kill_process_group};
use rustls::SignatureScheme;
use rustls::sign::SigningKey;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

/// A certificate that is valid now, and the way to sign under it.
pub(super) struct Signer {
    pub(super) credentials: Credentials,
    key: Key,
}

enum Key {
    File(Arc<dyn SigningKey>),
    Command(Vec<String>),
}

impl Signer {
    /// Reads the files. Blocks on the disk.
    pub(super) fn load(settings: &ExportSettings) -> Result<Self, SignerError> {
        let (chain, key) = match &settings.key {
            Some(key) => {
                let certified = pem::certified_key(&settings.cert, key, pem::read)?;
                (certified.cert, Key::File(certified.key))
            }
            None => {
                (pem::chain(&settings.cert, pem::read)?, Key::Command(settings.command.clone()))
            }
        };
        let chain =
            chain.iter().map(|der| Certificate::from_der(der)).collect::<Result<Vec<_>, _>>();
        let mut issuers = chain.map_err(|error| invalid(&settings.cert, error))?;
        // The chain is not empty.
        let signer = issuers.remove(0);
        let lists = settings.crl.as_deref().map(read_lists).transpose()?.unwrap_or_default();
        let credentials = Credentials { signer, issuers, lists };
        match credentials.objection(clock::now()) {
            Some(objection) => Err(SignerError::Unusable(objection)),
            None => Ok(Self { credentials, key }),
        }
    }

    /// Returns a signature over the SHA-256 of `message` that the certificate verifies.
    pub(super) async fn sign(&self, message: &[u8]) -> Result<Vec<u8>, SignerError> {
        let signature = match &self.key {
            Key::File(key) => {
                let signer = key
                    .choose_scheme(&SCHEMES)
                    .ok_or_else(|| SignerError::failed("unsupported key"))?;
                signer.sign(message).map_err(SignerError::failed)?
            }
            Key::Command(command) => {
                let output = timeout(COMMAND_TIMEOUT, run(command, Digest::of(message))).await;
                let output = output
                    .unwrap_or_else(|_elapsed| Err(io::Error::other("it took over 10 seconds")));
                output.map_err(|error| SignerError::failed(format!("export.command: {error}")))?
            }
        };
        let other = || {
            SignerError::failed(
                "the output of export.command is no binary signature by the key of export.cert",
            )
        };
        self.credentials.signer.checked_signature(message, &signature).ok_or_else(other)
    }
}

/// Checks the files that `settings` names. Runs no command.
///
/// # Errors
/// [`SignerError`] names the file and the cause.
pub fn check_export_files(settings: &ExportSettings) -> Result<(), SignerError> {
    Signer::load(settings).map(drop)
}

/// The reason that a node cannot sign an export.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SignerError {
    /// A file is unreadable or invalid.
    #[error("export: {0}")]
    File(#[from] CertificateError),
    /// The certificate must not be used, for this reason.
    #[error("export.cert: {0}")]
    Unusable(&'static str),
    /// The key or the command has made no signature.
    #[error("{0}")]
    Failed(String),
    /// The signature has got no timestamp.
    #[error(transparent)]
    Timestamp(#[from] TsaError),
}

impl SignerError {
    pub(super) fn failed(cause: impl ToString) -> Self {
        Self::Failed(cause.to_string())
    }

    /// Returns the text for a caller, which has no paths, URLs or output of a command.
    pub(super) fn public_text(&self) -> String {
        let cause = match self {
            Self::Unusable(objection) => objection,
            Self::File(_) | Self::Failed(_) => "its signer has failed",
            Self::Timestamp(TsaError::Busy { .. }) => "its timestamp authority limits requests",
            Self::Timestamp(_) => "its timestamp authority has failed",
        };
        format!("the node cannot sign exports now: {cause}")
    }
}

/// Gives `digest` to a program, and returns its output.
async fn run(command: &[String], digest: Digest) -> io::Result<Vec<u8>> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let spawned = command.process_group(0).kill_on_drop(true).spawn();
    let mut child =
        spawned.map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    let mut group = ProcessGroup(child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)));
    if let Some(mut input) = child.stdin.take() {
        // A program that fails early has a better message than the broken pipe.
        let _closed = input.write_all(&digest.0).await;
    }
    let (output, errors) =
        tokio::try_join!(read_start(child.stdout.take()), read_start(child.stderr.take()))?;
    let status = child.wait().await?;
    // The id is free for another process now.
    group.0 = None;
    if status.success() {
        return Ok(output);
    }
    let message: String =
        String::from_utf8_lossy(&errors).trim().chars().take(MESSAGE_MAX).collect();
    Err(io::Error::other(format!("{program} failed with {status}: {message:?}")))
}

/// Reads a pipe to its end, and returns the first bytes.
async fn read_start(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    if let Some(mut pipe) = pipe {
        (&mut pipe).take(OUTPUT_MAX).read_to_end(&mut start).await?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await?;
    }
    Ok(start)
}

/// A running command. Dropping this also kills the programs that a script has started.
struct ProcessGroup(Option<Pid>);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ended = self.0.map(|id| kill_process_group(id, Signal::KILL));
    }
}

fn read_lists(path: &Path) -> Result<Vec<RevocationList>, CertificateError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(LISTS_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| invalid(path, error))? as u64 > LISTS_MAX {
        return Err(invalid(path, format!("it exceeds {LISTS_MAX} bytes")));
    }
    RevocationList::read_all(&bytes).map_err(|error| invalid(path, error))
}

fn invalid(path: &Path, cause: impl ToString) -> CertificateError {
    CertificateError::Invalid { path: path.to_owned(), cause: cause.to_string() }
}

const SCHEMES: [SignatureScheme; 2] =
    [SignatureScheme::ECDSA_NISTP256_SHA256, SignatureScheme::RSA_PKCS1_SHA256];
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// The bytes that are kept of each output of a command. A signature has at most 1,024.
const OUTPUT_MAX: u64 = 4096;
/// The characters of a command's error output that the log gets.
const MESSAGE_MAX: usize = 500;
/// Each export has a copy of the lists, in a response of at most 16 MiB.
const LISTS_MAX: u64 = 8 << 20;
