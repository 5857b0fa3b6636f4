//! The body of a response, whose parts are in several layers.

use bytes::Bytes;
use cmtp_spec::Step;

use crate::body::Body;
use crate::chain::Link;
use crate::message::Message;

impl Message {
    /// Returns the body of the response. It is `None` if there is none, or if any part is withheld.
    pub fn response_body(&self) -> Option<Bytes> {
        let links = self.links.iter().skip(1).filter(|link| link.is_of_response());
        let parts: Vec<&Bytes> = links.filter_map(Link::body_part).collect::<Option<_>>()?;
        match parts.as_slice() {
            [] => None,
            [only] => Some(Bytes::clone(only)),
            parts => Some(parts.iter().map(|part| &part[..]).collect::<Vec<_>>().concat().into()),
        }
    }
}

impl Link {
    /// Returns whether a body of this layer is a part of the response's.
    pub const fn is_of_response(&self) -> bool {
        // Chapter 7: the body is that of the serve or assemble layer, followed by those of the segments.
        // [MSH-19] The body of a check layer is an unusable response.
        matches!(self.step(), Step::SERVE | Step::ASSEMBLE | Step::SEGMENT)
    }

    /// Returns `None` for a layer without a body, and `Some(None)` for one that is withheld.
    pub fn body_part(&self) -> Option<Option<&Bytes>> {
        match self.layer().map(|layer| &layer.body) {
            Some(Body::Absent) => None,
            Some(Body::Present { data, .. }) => Some(Some(data)),
            Some(Body::Withheld(_)) | None => Some(None),
        }
    }
}
