//! Patterns that are typed as the path of an API.

use std::borrow::Cow;

use cmtp_codec::http::{ApiUrl, PathError};

/// Converts a pattern such as `orders/v1/**` to `0xS:orders:v1:**`. Text in any other form stays as it is.
///
/// # Errors
/// [`BadPattern`] if the text is an API's name with an invalid path.
pub fn pattern(typed: &str) -> Result<Cow<'_, str>, BadPattern> {
    if typed.starts_with('/') {
        return Err(BadPattern::NoApi);
    }
    let Some(url) = ApiUrl::parse(typed)? else { return Ok(typed.into()) };
    if url.query().is_some() {
        return Err(BadPattern::Query);
    }
    // The target of a path has its asterisks escaped.
    let elements = url.target(false).target().split(':').map(|element| match element {
        "%2A" => "*",
        "%2A%2A" => "**",
        other => other,
    });
    Ok(elements.collect::<Vec<_>>().join(":").into())
}

/// A path that is no pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadPattern {
    /// It starts with a slash.
    #[error("a path needs its API's name; for /v1/orders/7 of the API shop, pass shop/v1/orders/7")]
    NoApi,
    /// It has a query.
    #[error("a path here can't have a query; remove it")]
    Query,
    /// The path is invalid.
    #[error(transparent)]
    Path(#[from] PathError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_path_is_converted() {
        let table = [
            ("orders/v1/orders/7", Ok("0xS:orders:v1:orders:7")),
            ("orders/*/items/**", Ok("0xS:orders:*:items:**")),
            ("orders/a:b", Ok("0xS:orders:a%3Ab")),
            ("orders/", Ok("0xS:orders")),
            ("0xS:files:a/b", Ok("0xS:files:a/b")),
            ("orders", Ok("orders")),
            ("/v1", Err(BadPattern::NoApi)),
            ("orders/v1?a=1", Err(BadPattern::Query)),
            ("orders/v1/../admin", Err(PathError::DotSegment.into())),
        ];
        for (typed, expected) in table {
            assert_eq!(pattern(typed), expected.map(Cow::from), "{typed}");
        }
    }
}
