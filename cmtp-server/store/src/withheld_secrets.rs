//! [HTP-52] [WHD-4] The secret headers and the masked parts of recent responses, of which the journal has only the
//! hashes.
//!
//! A response can't travel with a withheld part, so a retry needs them. They never reach the disk in clear.

use std::sync::LazyLock;

use bytes::Bytes;
use cmtp_codec::{Body, Digest, Link, Private, Salt};
use quick_cache::Weighter;
use quick_cache::sync::Cache;

#[derive(Clone)]
enum Part {
    Field(Private),
    Body(Salt, Bytes),
}

#[derive(Clone)]
struct BySize;

impl Weighter<Digest, Part> for BySize {
    fn weight(&self, _hash: &Digest, part: &Part) -> u64 {
        let length = match part {
            Part::Field(private) => private.field().map_or(0, |it| it.value.len()),
            Part::Body(_, data) => data.len(),
        };
        ENTRY_BYTES + length as u64
    }
}

/// Keeps a field that the journal is about to withhold.
pub fn remember(private: &Private) {
    let Private::Disclosed { salt, field } = private else { return };
    let mut field = field.clone();
    // The value shares its buffer with the whole response.
    field.value = Bytes::copy_from_slice(&field.value);
    RECENT.insert(private.leaf(), Part::Field(Private::Disclosed { salt: *salt, field }));
}

/// Keeps a body that the journal has as `stored`.
pub fn remember_body(body: &Body, stored: &Body) {
    if let (Body::Present { salt, data }, Body::Withheld(hash)) = (body, stored) {
        RECENT.insert(*hash, Part::Body(*salt, Bytes::copy_from_slice(data)));
    }
}

/// Puts the parts that are still known back into `links`.
pub fn restore(links: &mut [Link]) {
    for link in links {
        let Link::Layer(layer) = link else { continue };
        for private in &mut layer.private {
            if let Private::Withheld(leaf) = private
                && let Some(Part::Field(known)) = RECENT.get(leaf)
            {
                *private = known;
            }
        }
        if let Body::Withheld(hash) = &layer.body
            && let Some(Part::Body(salt, data)) = RECENT.get(hash)
        {
            layer.body = Body::Present { salt, data };
        }
    }
}

/// The key is the salted hash of the part.
static RECENT: LazyLock<Cache<Digest, Part, BySize>> =
    LazyLock::new(|| Cache::with_weighter(1024, BYTES_MAX, BySize));
const BYTES_MAX: u64 = 16 << 20;
const ENTRY_BYTES: u64 = 200;
