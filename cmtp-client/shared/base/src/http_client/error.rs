//! The errors of an HTTP exchange.

use std::error::Error;
use std::{io, iter};

use crate::{Proxy, ProxyError};

/// The reason that a request has no complete response. It never quotes the URL, which may have a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The URL is invalid.
    #[error("invalid URL: {0}")]
    Url(Box<dyn Error + Send + Sync>),
    /// The proxy variables are unusable, so nothing was sent.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// The client can't run.
    #[error("the HTTP client has failed: {0}")]
    Client(#[from] io::Error),
    /// The connection has failed, or timed out.
    #[error("{}{}", cause(error), proxy.as_ref().map(|it| format!(" (through the proxy {it})")).unwrap_or_default())]
    Connection {
        /// The library's error.
        error: reqwest::Error,
        /// The proxy, if the request had one.
        proxy: Option<Box<Proxy>>,
    },
    /// The response's body exceeds the limit.
    #[error("the response is larger than {max} bytes")]
    TooLong {
        /// The limit.
        max: u64,
    },
}

impl HttpError {
    pub(super) fn of(error: reqwest::Error, proxy: Option<&Proxy>) -> Self {
        Self::Connection { error: error.without_url(), proxy: proxy.cloned().map(Box::new) }
    }
}

/// Returns the innermost cause. The outer ones only name the layers of the library.
fn cause(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "no complete response before the timeout".to_owned();
    }
    let causes = iter::successors(Some(error as &dyn Error), |&it| it.source());
    causes.last().unwrap_or(error).to_string()
}
