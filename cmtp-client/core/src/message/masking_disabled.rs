//! The twin of `masking` for a build without the feature `view`, which has no door.

use cmtp_codec::Link;

use crate::message::request::PreparedRequest;

/// Withholds nothing.
#[derive(Debug, Default)]
pub(crate) struct Masking {}

impl Masking {
    pub(crate) const fn for_request(_request: &PreparedRequest) -> Self {
        Self {}
    }

    pub(crate) const fn masked(&mut self, _link: &Link) -> Option<Link> {
        None
    }
}
