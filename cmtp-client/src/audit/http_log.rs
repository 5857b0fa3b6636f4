//! Fetching of log files over HTTP, from a node or a mirror.

use std::time::Duration;

use cmtp_base::{HttpClientOptions, proxy_for, without_password};
use ureq::Agent;

use crate::audit::error::AuditError;

/// An HTTP client for one log. It reuses its connections.
#[derive(Clone, Debug)]
pub(crate) struct HttpLog {
    url: String,
    agent: Agent,
}

impl HttpLog {
    pub(crate) fn new(url: String) -> Result<Self, AuditError> {
        let options = HttpClientOptions {
            program: "cmtp-audit",
            timeout: Some(TIMEOUT),
            follows_redirects: true,
            uses_proxy: proxy_for(&url).is_some(),
            uses_tls: url.starts_with("https:"),
        };
        Ok(Self { url, agent: options.agent() })
    }

    /// Fetches a file. Returns `None` if it is missing or longer than `max` bytes.
    pub(crate) fn get(&self, name: &str, max: u64) -> Result<Option<Vec<u8>>, AuditError> {
        let url = format!("{}/{name}", self.url);
        let failed = |source: ureq::Error| AuditError::Http {
            url: without_password(&url),
            source: Box::new(source),
        };
        let mut response = self.agent.get(&url).call().map_err(failed)?;
        match response.status().as_u16() {
            200 => {}
            404 => return Ok(None),
            other => return Err(failed(ureq::Error::StatusCode(other))),
        }
        match response.body_mut().with_config().limit(max).read_to_vec() {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ureq::Error::BodyExceedsLimit(_)) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }
}

/// Timeout for one file, which has at most 18 kB.
const TIMEOUT: Duration = Duration::from_secs(30);
