//! [HTP-52] The secret headers of recent responses, of which the journal has only the hashes.
//!
//! A response can't travel with a withheld field, so a retry needs them. They never reach the disk.

use std::sync::LazyLock;

use bytes::Bytes;
use cmtp_codec::{Digest, Link, Private};
use quick_cache::Weighter;
use quick_cache::sync::Cache;

#[derive(Clone)]
struct BySize;

impl Weighter<Digest, Private> for BySize {
    fn weight(&self, _leaf: &Digest, private: &Private) -> u64 {
        ENTRY_BYTES + private.field().map_or(0, |it| it.value.len() as u64)
    }
}

/// Keeps a field that the journal is about to withhold.
pub(crate) fn remember(private: &Private) {
    let Private::Disclosed { salt, field } = private else { return };
    let mut field = field.clone();
    // The value shares its buffer with the whole response.
    field.value = Bytes::copy_from_slice(&field.value);
    RECENT.insert(private.leaf(), Private::Disclosed { salt: *salt, field });
}

/// Puts the fields that are still known back into `links`.
pub(crate) fn restore(links: &mut [Link]) {
    for link in links {
        let Link::Layer(layer) = link else { continue };
        for private in &mut layer.private {
            if let Private::Withheld(leaf) = private
                && let Some(known) = RECENT.get(leaf)
            {
                *private = known;
            }
        }
    }
}

/// The key is the salted hash of the field.
static RECENT: LazyLock<Cache<Digest, Private, BySize>> =
    LazyLock::new(|| Cache::with_weighter(1024, BYTES_MAX, BySize));
const BYTES_MAX: u64 = 16 << 20;
const ENTRY_BYTES: u64 = 200;
