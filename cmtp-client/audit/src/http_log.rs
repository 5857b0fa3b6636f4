//! Fetching of log files over HTTP, from a node or a mirror.

use std::error::Error;
use std::time::{Duration, Instant};

use cmtp_base::{HttpClient, HttpError, HttpLimits, HttpRequest, ProxyUse, without_password};
use reqwest::Url;

use crate::error::AuditError;

/// An HTTP client for one log. It reuses its connections.
#[derive(Clone, Debug)]
pub(crate) struct HttpLog {
    url: String,
    client: HttpClient,
}

impl HttpLog {
    pub(crate) fn new(url: String) -> Self {
        Self { url, client: HttpClient::new("cmtp-audit", ProxyUse::AnyScheme) }
    }

    /// Fetches a file. Returns `None` if it is missing or longer than `max` bytes.
    pub(crate) fn get(&self, name: &str, max: u64) -> Result<Option<Vec<u8>>, AuditError> {
        let url = format!("{}/{name}", self.url);
        self.fetch(&url, max)
            .map_err(|source| AuditError::Http { url: without_password(&url), source })
    }

    /// Follows redirects. Each is a new request, so it gets its own proxy, and only a relative one keeps the password.
    fn fetch(&self, url: &str, max: u64) -> Result<Option<Vec<u8>>, Box<dyn Error + Send + Sync>> {
        let deadline = Instant::now() + TIMEOUT;
        let mut url = Url::parse(url)?;
        for _ in 0..=REDIRECTS_MAX {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let limits = HttpLimits { timeout, body_max: max };
            let response = self.client.send_blocking(HttpRequest::get(url.as_str()), limits)?;
            let (head, body) = response.into_parts();
            match (head.status.as_u16(), head.headers.get("location"), body) {
                (300..400, Some(location), _) => url = url.join(location.to_str()?)?,
                (404, ..) | (200, _, Err(HttpError::TooLong { .. })) => return Ok(None),
                (200, _, body) => return Ok(Some(body?)),
                _ => return Err(format!("it responded with HTTP status {}", head.status).into()),
            }
        }
        Err(format!("it redirects more than {REDIRECTS_MAX} times").into())
    }
}

/// Timeout for one file, which has at most 18 kB.
const TIMEOUT: Duration = Duration::from_secs(30);
const REDIRECTS_MAX: usize = 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    /// Sends each response on a connection of its own. Returns whether each request had a password.
    fn serve(listener: &TcpListener, responses: &[&str]) -> Vec<bool> {
        let respond = |response: &&str| {
            let (mut stream, _) = listener.accept().unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
            write!(stream, "HTTP/1.1 {response}\r\nconnection: close\r\n\r\ntile").unwrap();
            head.iter().any(|it| it.starts_with("authorization:"))
        };
        responses.iter().map(respond).collect()
    }

    // A task may call the blocking client, and drop it.
    #[tokio::test]
    async fn a_password_follows_no_redirect_to_another_origin() {
        let [log, mirror] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let url = format!("http://ann:secret@{}", log.local_addr().unwrap());
        let away = format!("302 x\r\nlocation: //{}/b", mirror.local_addr().unwrap());
        let within = "302 x\r\nlocation: /a";
        let servers = thread::spawn(move || {
            [serve(&log, &[within, &away]), serve(&mirror, &[within, "200 x"])].concat()
        });
        assert_eq!(HttpLog::new(url).get("tile", 4).unwrap().unwrap(), b"tile");
        assert_eq!(servers.join().unwrap(), [true, true, false, false]);
    }
}
