//! Opens the listener of an `https://` URL, and gives its errors their exit codes.

use cmtp_client::https::{HttpsError, HttpsNode, HttpsOptions, HttpsUrl};
use cmtp_client::{Home, KnownDomains};
use cmtp_codec::fleet::Pin;

use crate::exit::{Failure, Outcome};
use crate::terminal::say;

pub(crate) async fn open(
    url: &HttpsUrl,
    token: Option<String>,
    pin: Option<Pin>,
) -> Outcome<HttpsNode> {
    let mut options = HttpsOptions::default();
    options.token = token;
    options.pin = pin;
    options.home = Home::from_env().ok();
    options.notify = Some(|notice| say!("cmtp: {notice}"));
    HttpsNode::open(url, options).await.map_err(|error| match error {
        HttpsError::Unreachable(_) => failure(error).about(url.origin()),
        error => failure(error),
    })
}

pub(crate) fn failure(error: HttpsError) -> Failure {
    match error {
        HttpsError::Usage(_) => Failure::usage(error),
        HttpsError::NoProof(_) | HttpsError::Bad(_) | HttpsError::Unusable { .. } => {
            Failure::invalid(error)
        }
        _ => Failure::no_node(error),
    }
}

/// Returns the pin from the first use of the URL's domain.
pub(crate) fn pinned(url: &HttpsUrl) -> Option<Pin> {
    KnownDomains::in_home(&Home::from_env().ok()?).get(&url.web_did()?).ok()?
}
