//! Tile paths and entry bundles (C2SP tlog-tiles).

use tlog_tiles::Tile;

use crate::receipt::Entry;

/// Returns a tile's path relative to the log's prefix: `tile/LEVEL/NUMBER[.p/WIDTH]`.
///
/// Unlike the paths of `tlog_tiles`, it omits the height. A data tile maps to an entry bundle.
///
/// ```
/// use cmtp_codec::log::tile_path;
/// use tlog_tiles::Tile;
///
/// let tile = Tile::new(8, 1, 1_234, 5, false);
/// assert_eq!(tile_path(&tile), "tile/1/x001/234.p/5");
/// ```
pub fn tile_path(tile: &Tile) -> String {
    let path = tile.path();
    let (from, to) = if tile.is_data() { (WITH_DATA, ENTRIES) } else { (WITH_HEIGHT, TILES) };
    path.replacen(from, to, 1)
}

/// Encodes entries as a bundle, each with a length prefix.
pub fn bundle<'a>(entries: impl IntoIterator<Item = &'a [u8; Entry::LENGTH]>) -> Vec<u8> {
    let mut bundle = Vec::new();
    for entry in entries {
        bundle.extend_from_slice(&LENGTH);
        bundle.extend_from_slice(entry);
    }
    bundle
}

/// Decodes a bundle. Returns `None` if an entry has the wrong length or there are more than 256.
pub fn read_bundle(bundle: &[u8]) -> Option<Vec<[u8; Entry::LENGTH]>> {
    let (framed, rest) = bundle.as_chunks::<{ LENGTH.len() + Entry::LENGTH }>();
    if !rest.is_empty() || framed.len() > FULL {
        return None;
    }
    let entry =
        |framed: &[u8; LENGTH.len() + Entry::LENGTH]| framed.strip_prefix(&LENGTH)?.try_into().ok();
    framed.iter().map(entry).collect()
}

const TILES: &str = "tile/";
const ENTRIES: &str = "tile/entries/";
const WITH_HEIGHT: &str = "tile/8/";
const WITH_DATA: &str = "tile/8/data/";
/// Number of entries in a full bundle.
const FULL: usize = 256;
/// The length prefix of an entry: 68 as a big-endian `u16`.
const LENGTH: [u8; 2] = [0, Entry::LENGTH as u8];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_tlog_tiles() {
        // [LOG-6]
        for (tile, path) in [
            (Tile::new(8, 0, 0, 256, false), "tile/0/000"),
            (Tile::new(8, 3, 1_234_067, 256, false), "tile/3/x001/x234/067"),
            (Tile::new(8, 63, 999, 1, false), "tile/63/999.p/1"),
            (Tile::new(8, 0, 1_000, 256, true), "tile/entries/x001/000"),
            (Tile::new(8, 0, 5, 255, true), "tile/entries/005.p/255"),
        ] {
            assert_eq!(tile_path(&tile), path);
        }
    }

    #[test]
    fn bundle_round_trips() {
        // [LOG-6]
        let entries: Vec<_> = (0..=255).map(|number| [number; Entry::LENGTH]).collect();
        let full = bundle(&entries);
        assert_eq!(full.len(), 256 * 70);
        assert_eq!(read_bundle(&full).unwrap(), entries);
        assert_eq!(read_bundle(&[]), Some(Vec::new()));
        assert_eq!(read_bundle(&full[1..]), None);
        assert_eq!(read_bundle(&bundle(entries.iter().chain(&entries[..1]))), None);
        let mut other = bundle(&entries[..2]);
        other[71] = 67;
        assert_eq!(read_bundle(&other), None);
    }
}
