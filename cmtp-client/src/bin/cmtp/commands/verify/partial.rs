//! Verification of a door's `.cmtp.part` file: a streamed exchange without its final seal.

use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes};
use cmtp_codec::{Assembler, FrameReader, KeyList, Part, PublicKey, Source, Verified, Verifier};
use cmtp_spec::{FieldIndex, binding, limits};

/// The verified start of an exchange.
pub(super) struct Prefix {
    /// The number of layers that the last interim seal covers.
    pub(super) layers: u32,
    /// The trusted node that signed them, or `None` if no key list ties them to one.
    pub(super) node: Option<PublicKey>,
}

/// Verifies a file that ends with an interim seal. It has no key list, so `keys_of` must return the
/// list of the request's node, if that node is trusted.
pub(super) fn verify(
    mut file: Bytes,
    keys_of: impl Fn(&PublicKey) -> Option<Arc<Verified<KeyList>>>,
) -> anyhow::Result<Prefix> {
    // Version 0 is one byte.
    let header = [&binding::STORED_MAGIC[..], &[0]].concat();
    ensure!(file.starts_with(&header), "not the start of a stored exchange");
    file.advance(header.len());
    let mut reader = FrameReader::new(header.len() as u64);
    reader.push_bytes(file);
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX);
    let (mut verifier, mut keys, mut layers) = (Verifier::new(None, None), None, 0);
    while let Some(frame) = reader.next_frame()? {
        match assembler.take(frame)? {
            Some(Part::Link(link)) => {
                if verifier.layers() == 0 {
                    let audience = link.layer().and_then(|origin| origin.key(FieldIndex::AUDIENCE));
                    let audience = audience.context("the file withholds the request")?;
                    keys = keys_of(&audience);
                    verifier = Verifier::new(keys.as_ref().map(|_| audience), keys.clone());
                }
                verifier.link(*link)?;
            }
            Some(Part::Interim(seal)) => {
                // [RCP-16] A seal by a possibly compromised key needs a proof from the log.
                keys.take_if(|keys| keys.is_marked(&seal.key));
                verifier.interim(*seal)?;
                layers = verifier.layers();
            }
            Some(_) => anyhow::bail!("the file is complete; remove .part from its name"),
            None => {}
        }
    }
    let is_sealed = layers > 0 && layers == verifier.layers() && assembler.open_layer().is_none();
    let is_whole = !reader.is_within_frame() && reader.skipped() == 0;
    ensure!(
        is_sealed && is_whole,
        "the file has data that no seal covers; is it still being written?"
    );
    Ok(Prefix { layers, node: keys.map(|keys| keys.root) })
}
