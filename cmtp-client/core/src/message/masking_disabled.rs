//! The twin of `masking` for a build without the feature `view`, which cannot search for secrets.

use bytes::Bytes;
use cmtp_codec::Link;
use cmtp_codec::http::DoorUser;
use cmtp_codec::journal::{Masked, MaskedPart};
use cmtp_spec::Step;

use crate::message::request::PreparedRequest;

/// The masking of one exchange. The default withholds nothing.
#[derive(Debug, Default)]
pub(crate) struct Masking {
    is_for_user: bool,
}

impl Masking {
    /// [DOR-48] A shared door must not store the secrets of its users. A caller's own copy is whole.
    pub(crate) fn for_request(request: &PreparedRequest) -> Self {
        Self { is_for_user: !matches!(DoorUser::field_in(request.origin()), Ok(None)) }
    }

    /// Returns the next layer without the parts that may have a password or a token: its body, query and headers.
    pub(crate) fn masked(&mut self, link: &Link) -> Option<Link> {
        let layer = link.layer().filter(|_| self.is_for_user)?;
        if !matches!(layer.step, Step::ORIGIN | Step::INPUT | Step::SERVE | Step::SEGMENT) {
            return None;
        }
        let body = layer.data().is_some_and(|it| !it.is_empty()).then_some(0);
        let fields = (1..).zip(&layer.private);
        let fields = fields.filter(|it| it.1.field().is_some_and(Masked::may_cover)).map(|it| it.0);
        let part = |place| MaskedPart { place, name: String::new(), text: None, is_decoded: false };
        let parts = body.into_iter().chain(fields).map(part).collect();
        let mut layer = layer.clone();
        Masked { layer: 0, parts, boxed: Bytes::new() }.withhold(&mut layer);
        Some(Link::Layer(layer))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::{Digest, Field, Layer, PublicKey, Salt};
    use cmtp_spec::binding;

    use super::*;

    #[test]
    fn a_users_copy_lacks_every_part_that_may_have_a_secret() {
        // [DOR-48]
        let field = |name: &str, value: &'static str| Field::new(name, value).unwrap();
        for (step, is_for_user, is_withheld) in [
            (Step::ORIGIN, true, true),
            (Step::INPUT, true, true),
            (Step::SERVE, true, true),
            (Step::SEGMENT, true, true),
            (Step::DISPATCH, true, false),
            (Step::ORIGIN, false, false),
        ] {
            let whole = Layer::new(step, PublicKey([0; 32]), 1, Salt([1; 16]))
                .with_private(Salt([2; 16]), field(binding::DOOR_USER, "ada"))
                .with_private(Salt([3; 16]), field(binding::HTTP_QUERY, "password=a"))
                .with_private(Salt([4; 16]), field("x-next", "/in?password=b"))
                .with_body(Salt([5; 16]), "password=c");
            let link = Link::Layer(whole.clone());
            let masked = Masking { is_for_user }.masked(&link);
            let stored = masked.as_ref().unwrap_or(&link).layer().unwrap();
            let disclosed = Vec::from_iter(stored.private.iter().map(|it| it.field().is_some()));
            assert_eq!(disclosed, [true, !is_withheld, !is_withheld], "{step:?}");
            assert_eq!(stored.data().is_none(), is_withheld, "{step:?}");
            assert_eq!(stored.core(0, Digest::ZERO), whole.core(0, Digest::ZERO));
        }
    }
}
