//! The origins of web pages that may call an API.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use url::Url;

/// An origin whose pages may call the API, such as `https://app.example.com`, or `*` for all.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct WebOrigin(String);

/// The text of the [`WebOrigin`] that stands for all origins.
pub const ANY_ORIGIN: &str = "*";

/// Returns `origin` as a browser sends it, or [`ANY_ORIGIN`].
pub fn origin_text(origin: &WebOrigin) -> &str {
    &origin.0
}

impl TryFrom<String> for WebOrigin {
    type Error = WebOriginError;

    fn try_from(text: String) -> Result<Self, WebOriginError> {
        text.parse()
    }
}

impl FromStr for WebOrigin {
    type Err = WebOriginError;

    fn from_str(text: &str) -> Result<Self, WebOriginError> {
        if text == ANY_ORIGIN {
            return Ok(Self(text.to_owned()));
        }
        let url = Url::parse(text).ok().filter(|url| url.has_host() && !text.contains('*'));
        let url = url.filter(|url| matches!(url.path(), "" | "/") && url.query().is_none());
        let url = url.ok_or(WebOriginError)?;
        // Apps have origins such as `capacitor://localhost`, which the URL standard calls opaque.
        Ok(Self(format!("{}://{}", url.scheme(), url.authority())))
    }
}

/// An invalid [`WebOrigin`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected an origin without a path, such as https://app.example.com, or * for all")]
pub struct WebOriginError;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_stored_as_browsers_send_them() {
        for (text, origin) in [
            ("HTTPS://App.Example.com:443/", Ok("https://app.example.com")),
            ("http://localhost:3000", Ok("http://localhost:3000")),
            ("capacitor://localhost", Ok("capacitor://localhost")),
            ("app.example.com", Err(WebOriginError)),
            ("https://*.example.com", Err(WebOriginError)),
            ("https://example.com/app", Err(WebOriginError)),
        ] {
            assert_eq!(text.parse(), origin.map(|it| WebOrigin(it.to_owned())), "{text}");
        }
    }
}
