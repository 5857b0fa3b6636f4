//! The twin of `masking` for a browser. A page is never a shared door, so its copy of an exchange is whole.

use cmtp_codec::Link;

use crate::message::request::PreparedRequest;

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
