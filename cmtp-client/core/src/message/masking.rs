//! Removal of a user's passwords and tokens from the copy that a shared door stores.

use bytes::Bytes;
use cmtp_codec::Link;
use cmtp_codec::http::DoorUser;
use cmtp_codec::journal::Masked;
use cmtp_view::Masker;

use crate::message::request::PreparedRequest;

/// The masking of one exchange. The default withholds nothing.
#[derive(Debug, Default)]
pub(crate) struct Masking {
    masker: Option<Masker>,
}

impl Masking {
    /// [DOR-48] A shared door must not store the secrets of its users. A caller's own copy is whole.
    pub(crate) fn for_request(request: &PreparedRequest) -> Self {
        let is_for_user = !matches!(DoorUser::field_in(request.origin()), Ok(None));
        Self { masker: is_for_user.then(|| Masker::new(request.secrets.as_deref())) }
    }

    /// Returns the next layer without its parts that have a password or a token, if it has any.
    pub(crate) fn masked(&mut self, link: &Link) -> Option<Link> {
        let layer = link.layer()?;
        let parts = self.masker.as_mut()?.parts(layer, true);
        if parts.is_empty() {
            return None;
        }
        let mut layer = layer.clone();
        Masked { layer: 0, parts, boxed: Bytes::new() }.withhold(&mut layer);
        Some(Link::Layer(layer))
    }
}
