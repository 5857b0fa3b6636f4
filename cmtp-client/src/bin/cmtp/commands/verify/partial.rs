//! Verification of a door's `.cmtp.part` file: a streamed exchange without its final seal.

use anyhow::{Context, ensure};
use bytes::{Buf, Bytes};
use cmtp_codec::{Assembler, FrameReader, Part, PublicKey, Source, StoredHeader, Verifier};
use cmtp_spec::{FieldIndex, limits};
use cmtp_view::Expectations;

/// The verified start of an exchange.
pub(super) struct Prefix {
    /// The number of layers that the last interim seal covers.
    pub(super) layers: u32,
    /// The trusted node that signed them, or `None` if no key list ties them to one.
    pub(super) node: Option<PublicKey>,
}

/// Verifies a file that ends with an interim seal. It has no key list, so only those in `expected` can
/// tie it to a node.
pub(super) fn verify(mut file: Bytes, expected: &Expectations<'_>) -> anyhow::Result<Prefix> {
    ensure!(StoredHeader::read(&file).is_ok(), "not the start of a stored exchange");
    file.advance(StoredHeader::LENGTH);
    let mut reader = FrameReader::new(StoredHeader::LENGTH as u64);
    reader.push_bytes(file);
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX);
    let (mut verifier, mut node, mut layers) = (Verifier::new(None, None), None, 0);
    while let Some(frame) = reader.next_frame()? {
        match assembler.take(frame)? {
            Some(Part::Link(link)) => {
                if verifier.layers() == 0 {
                    let audience = link.layer().and_then(|origin| origin.key(FieldIndex::AUDIENCE));
                    let audience = audience.context("the file withholds the request")?;
                    let is_known = expected.known_nodes.contains(&audience);
                    node = Some(audience).filter(|it| is_known || expected.node == Some(*it));
                }
                verifier.link(*link)?;
            }
            Some(Part::Interim(seal)) => {
                let lists = || expected.key_lists.iter().filter(|list| Some(list.root) == node);
                let own = lists().filter(|it| it.allows_seal(&seal)).max_by_key(|it| it.number);
                // [RCP-17] Every known list of the node applies.
                if !own.is_some_and(|own| lists().all(|it| it.status_of(&seal, own).is_trusted())) {
                    node = None;
                }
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
    Ok(Prefix { layers, node })
}
