//! Partial recovery of a damaged message file.

use bytes::Bytes;
use cmtp_codec::{Assembler, FrameReader, Link, Part, Source, StoredHeader};
use cmtp_spec::limits;

/// Returns the layers of a stored file up to the first damage. Nothing is verified, so use them
/// only for display.
///
/// ```
/// # use cmtp_client_core as cmtp_client;
/// assert!(cmtp_client::salvage(b"no message at all").is_empty());
/// ```
pub fn salvage(file: &[u8]) -> Vec<Link> {
    let mut links = Vec::new();
    let frames = StoredHeader::read(file).ok().and(file.get(StoredHeader::LENGTH..));
    let Some(frames) = frames else { return links };
    let mut reader = FrameReader::new(0);
    reader.push_bytes(Bytes::copy_from_slice(frames));
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX);
    while let Ok(Some(frame)) = reader.next_frame() {
        match assembler.take(frame) {
            Ok(Some(Part::Link(link))) => links.push(*link),
            Ok(_) => {}
            Err(_broken) => break,
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Sample;

    #[test]
    fn layers_before_the_break_are_saved() {
        let file = Sample::answer().message().to_stored();
        assert_eq!(salvage(&file).len(), 3);
        for length in 0..file.len() {
            let links = salvage(&file[..length]);
            assert!(links.len() <= 3, "{length}");
        }
        assert_eq!(salvage(&file[..file.len() / 3]).len(), 1);
    }
}
