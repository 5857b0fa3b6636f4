//! ASiC-E containers with a CAdES signature (ETSI EN 319 162-1).

use std::io::{self, Cursor, Write};

use bytes::Bytes;
use cmtp_codec::Digest;
use data_encoding::BASE64;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

/// Returns the manifest of `files`, whose names need no escaping.
pub(super) fn manifest(files: &[(String, Bytes)]) -> String {
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
         <ASiCManifest xmlns=\"http://uri.etsi.org/02918/v1.2.1#\" xmlns:ds=\"http://www.w3.org/2000/09/xmldsig#\">\
         <SigReference URI=\"{SIGNATURE}\" MimeType=\"application/pkcs7-signature\"/>{}</ASiCManifest>",
        files.iter().map(reference).collect::<String>()
    )
}

/// Returns the element of the manifest for one file.
pub(super) fn reference((name, content): &(String, Bytes)) -> String {
    format!(
        "{REFERENCE}{name}\">\
         <ds:DigestMethod Algorithm=\"http://www.w3.org/2001/04/xmlenc#sha256\"/>\
         <ds:DigestValue>{}</ds:DigestValue></DataObjectReference>",
        BASE64.encode(&Digest::of(content).0)
    )
}

/// Returns the names of the files in a manifest.
pub(super) fn names(manifest: &str) -> impl Iterator<Item = &str> {
    manifest.split(REFERENCE).skip(1).filter_map(|rest| rest.split('"').next())
}

/// Returns the ZIP file. `signature` is over the manifest.
pub(super) fn container(files: &[(String, Bytes)], signature: &[u8]) -> io::Result<Vec<u8>> {
    let manifest = manifest(files);
    // Annex A.1: the media type comes first, and is not compressed.
    let all = [(MIMETYPE, MEDIA_TYPE.as_bytes())]
        .into_iter()
        .chain(files.iter().map(|(name, content)| (name.as_str(), &content[..])))
        .chain([(MANIFEST, manifest.as_bytes()), (SIGNATURE, signature)]);
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in all {
        zip.start_file(
            name,
            SimpleFileOptions::DEFAULT.compression_method(CompressionMethod::Stored),
        )?;
        zip.write_all(content)?;
    }
    Ok(zip.finish()?.into_inner())
}

pub(super) const MEDIA_TYPE: &str = "application/vnd.etsi.asic-e+zip";
pub(super) const MIMETYPE: &str = "mimetype";
pub(super) const MANIFEST: &str = "META-INF/ASiCManifest.xml";
pub(super) const SIGNATURE: &str = "META-INF/signature.p7s";
const REFERENCE: &str = "<DataObjectReference URI=\"";
