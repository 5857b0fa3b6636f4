//! The media type in a `content-type` or `accept` header.

/// Returns a media type without its parameters. Compare it without regard to case.
///
/// It validates nothing. Services send values that a strict parser rejects, and their bodies must
/// still be masked and shown.
///
/// ```
/// assert_eq!(cmtp_codec::http::media_type("text/html ; charset"), "text/html");
/// ```
pub fn media_type(value: &str) -> &str {
    value.split_once(';').map_or(value, |(media_type, _)| media_type).trim()
}
