//! The bodies in which a service might find a parameter (`[HTP-19]`).

/// A format of a request body from which web frameworks read parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFormat {
    /// A URL-encoded form.
    Form,
    /// Any `multipart` type.
    Multipart,
    /// JSON.
    Json,
}

impl BodyFormat {
    /// Returns the format for a value of `content-type`, which is empty if the request has none.
    pub fn of(content_type: &[u8]) -> Option<Self> {
        let kind = String::from_utf8_lossy(content_type).to_ascii_lowercase();
        match kind.split([';', ',']).next().unwrap_or_default().trim() {
            // Some servers take a body without a type for a form.
            "" | "application/x-www-form-urlencoded" => Some(Self::Form),
            media if media.starts_with("multipart/") => Some(Self::Multipart),
            // Laravel looks for these anywhere in the header.
            _ => (kind.contains("/json") || kind.contains("+json")).then_some(Self::Json),
        }
    }
}
