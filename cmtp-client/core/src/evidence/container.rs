//! [EXP-8] The verification of an export in an ASiC-E container.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};

use bytes::Bytes;
use cmtp_codec::{Replay, Unverified};
use cmtp_pki::{CadesError, CadesSignature};
use cmtp_spec::limits;
use cmtp_view::{Expectations, printable};
use zip::ZipArchive;

use crate::evidence::asic::{self, MANIFEST, MIMETYPE, SIGNATURE};
use crate::evidence::export::{Export, ExportError, ExportFormat, STATEMENT};
use crate::evidence::statement::PROOF;

/// A container whose signature covers exactly its files, and whose statement and bodies are those of its proof.
///
/// Anyone can make one. Pass `proof` to [`evaluate`](cmtp_view::evaluate), and `signature` to
/// [`Roots::check_signer`](cmtp_pki::Roots::check_signer).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Container {
    /// The stored message.
    pub proof: Bytes,
    /// The signature over the manifest.
    pub signature: CadesSignature,
    /// Whether it has the bytes of these files and nothing else. Otherwise other programs may unpack other files.
    pub is_plain: bool,
    /// A clause if its statement has other caveats than this release would write. It is safe for a terminal.
    pub note: Option<String>,
}

impl Container {
    /// Verifies `file`. Returns `None` unless it is a ZIP file with a manifest or the media type of ASiC-E.
    pub fn open(file: &[u8]) -> Option<Result<Self, ContainerError>> {
        if !file.starts_with(b"PK\x03\x04") {
            return None;
        }
        // Annex A.1 puts the media type at a fixed position, which even a truncated file has.
        let has_type =
            file.get(MEDIA_TYPE_AT..).is_some_and(|it| it.starts_with(asic::MEDIA_TYPE.as_bytes()));
        match ZipArchive::new(Cursor::new(file)) {
            Ok(zip) if has_type || zip.index_for_name(MANIFEST).is_some() => {
                let is_plain = is_plain(file, zip.clone()).is_some();
                Some(unpack(zip, file.len()).and_then(|files| Self::verify(files, is_plain)))
            }
            Err(error) if has_type => Some(Err(ContainerError::Zip(error.to_string()))),
            _ => None,
        }
    }

    /// Returns whether its proof has the layers of `start`, and so is of the same call.
    pub fn begins_with(&self, start: &Replay) -> bool {
        let own =
            Unverified::from_stored(self.proof.clone()).ok().and_then(|it| it.verify(None).ok());
        own.is_some_and(|own| own.heads.starts_with(&start.heads))
    }

    fn verify(mut files: BTreeMap<String, Bytes>, is_plain: bool) -> Result<Self, ContainerError> {
        let mut take =
            |name: &str| files.remove(name).ok_or_else(|| ContainerError::Missing(printable(name)));
        let (manifest, cms) = (take(MANIFEST)?, take(SIGNATURE)?);
        if take(MIMETYPE)? != asic::MEDIA_TYPE {
            return Err(ContainerError::Changed(MIMETYPE.to_owned()));
        }
        let signature = CadesSignature::verify(&cms, &manifest)?;
        let manifest = String::from_utf8_lossy(&manifest);
        let signed = asic::names(&manifest).map(|name| Ok((name.to_owned(), take(name)?)));
        let signed = signed.collect::<Result<Vec<_>, ContainerError>>()?;
        // Archives add timestamps and their manifests there.
        if let Some(name) = files.keys().find(|name| !name.starts_with("META-INF/")) {
            return Err(ContainerError::NotSigned(printable(name)));
        }
        if let Some((name, _)) = signed.iter().find(|it| !manifest.contains(&asic::reference(it))) {
            return Err(ContainerError::Changed(printable(name)));
        }
        let content = |name: &str| {
            let found = signed.iter().find(|(own, _)| own == name).map(|(_, it)| it.clone());
            found.ok_or_else(|| ContainerError::Missing(name.to_owned()))
        };
        let (proof, statement) = (content(PROOF)?, content(STATEMENT)?);
        let statement = String::from_utf8_lossy(&statement);
        let export = Export::new(ExportFormat::Asice, proof.clone(), &own_node(&proof))?;
        let note = export.compare(&statement)?;
        if export.files(&statement) != signed {
            return Err(ContainerError::OtherBodies);
        }
        Ok(Self { proof, signature, is_plain: is_plain && files.is_empty(), note })
    }
}

/// Returns `Some` if every program unpacks the same files from `file`. They differ on repeated names, on names
/// in extra fields, and on whether they read an entry's local header or the central one (APPNOTE 4.3.7 and 4.3.12).
fn is_plain(file: &[u8], mut zip: ZipArchive<Cursor<&[u8]>>) -> Option<()> {
    let end = zip.central_directory_start();
    let (mut local, mut central) = file.split_at_checked(end.try_into().ok()?)?;
    for index in 0..zip.len() {
        let entry = zip.by_index_raw(index).ok().filter(|it| it.is_file())?;
        let name = entry.name_raw();
        let (own, rest) = local.split_at_checked(30)?;
        let (listed, others) = central.split_at_checked(46)?;
        // Flags, method, time, checksum, sizes and the name's length agree. There is no extra field or comment.
        let is_same =
            own[6..28] == listed[8..30] && own[28..] == [0; 2] && listed[30..34] == [0; 4];
        // A compressed entry can end early and hide another. The attributes are those of DOS for a label and a folder.
        let is_stored =
            own[6..10] == [0; 4] && own[18..22] == own[22..26] && listed[38] & 0x18 == 0;
        let is_here = entry.header_start() == end - local.len() as u64;
        local = rest.strip_prefix(name)?.get(entry.compressed_size().try_into().ok()?..)?;
        central = others.strip_prefix(name).filter(|_| is_same && is_stored && is_here)?;
    }
    // Only the end record remains.
    (local.is_empty() && central.len() == 22).then_some(())
}

/// Returns the files by name. `size` is that of the ZIP file.
fn unpack(
    mut zip: ZipArchive<Cursor<&[u8]>>,
    size: usize,
) -> Result<BTreeMap<String, Bytes>, ContainerError> {
    let failed = |error: &dyn ToString| ContainerError::Zip(error.to_string());
    if zip.len() > ENTRIES_MAX {
        return Err(failed(&format!("it has more than {ENTRIES_MAX} entries")));
    }
    let mut files = BTreeMap::new();
    let mut room = (size as u64 * EXPANSION_MAX).clamp(1 << 20, limits::STORED_MAX);
    for index in 0..zip.len() {
        let entry = zip.by_index(index).map_err(|error| failed(&error))?;
        if entry.is_dir() {
            continue;
        }
        let name = String::from_utf8_lossy(entry.name_raw()).into_owned();
        let mut content = Vec::new();
        let length = entry.take(room + 1).read_to_end(&mut content);
        let length = length.map_err(|error| failed(&format!("{}: {error}", printable(&name))))?;
        room = room.checked_sub(length as u64).ok_or_else(|| failed(&"its files are too large"))?;
        files.insert(name, content.into());
    }
    Ok(files)
}

/// Trusts the node that the proof names, as that node did when it made the statement.
fn own_node(proof: &Bytes) -> Expectations<'static> {
    let message = Unverified::from_stored(proof.clone()).ok();
    let root = message.and_then(|it| Some(it.untrusted().seal.keys.as_ref()?.root));
    root.map(Expectations::of_node).unwrap_or_default()
}

/// The reason that a container is invalid. Its message is safe for a terminal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContainerError {
    /// The ZIP file is unreadable for this reason.
    #[error("the export cannot be unpacked: {0}")]
    Zip(String),
    /// The file with this name is missing.
    #[error("the export lacks {0}")]
    Missing(String),
    /// The file with this name is not the one that was signed.
    #[error("{0} in the export is not the file that was signed")]
    Changed(String),
    /// The manifest does not have the file with this name.
    #[error("the export has a file that is not signed: {0}")]
    NotSigned(String),
    /// The signature does not cover the manifest.
    #[error(transparent)]
    Signature(#[from] CadesError),
    /// The proof is not authentic for its own node, or the statement does not describe it.
    #[error(transparent)]
    Proof(#[from] ExportError),
    /// The signed bodies are not those of the proof.
    #[error("the bodies in the export are not those of its proof.cmtp")]
    OtherBodies,
}

/// After the 30 bytes of the first entry's header, and its name.
const MEDIA_TYPE_AT: usize = 30 + MIMETYPE.len();
/// A node does not compress an export, but a program that packs it again may.
const EXPANSION_MAX: u64 = 20;
/// An export has at most 7.
const ENTRIES_MAX: usize = 64;
