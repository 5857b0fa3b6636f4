//! The HTTP client for witnesses, logs, authorities, identity providers and DID documents.

mod builder;
mod error;
mod request;
mod worker;

use std::io;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, UNIX_EPOCH};

use http::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, Url};
use rustls::pki_types::CertificateDer;

pub use self::builder::client_builder;
pub use self::error::HttpError;
pub use self::request::{HttpLimits, HttpRequest};
use self::worker::Worker;
use crate::{ProxyUse, clock};

/// A client for small exchanges. It follows no redirect, and repeats no request. Clones share their connections.
///
/// Its first request starts a thread for its connections. So any thread or executor can create, use and drop it,
/// which `reqwest::blocking` does not allow, and a slow name server does not delay the end of the caller's runtime.
#[derive(Clone, Debug)]
pub struct HttpClient {
    program: &'static str,
    proxy: ProxyUse,
    roots: Option<Vec<CertificateDer<'static>>>,
    worker: Arc<Mutex<Option<Arc<Worker>>>>,
}

/// A response with any status. Its body has a result of its own, because the status usually explains more.
pub type HttpResponse = http::Response<Result<Vec<u8>, HttpError>>;

impl HttpClient {
    /// Returns a client that trusts the system's roots, and names `program` in `User-Agent`.
    pub fn new(program: &'static str, proxy: ProxyUse) -> Self {
        Self { program, proxy, roots: None, worker: Arc::default() }
    }

    /// Returns a client that trusts only `roots`.
    #[must_use]
    pub fn trusting(self, roots: Vec<CertificateDer<'static>>) -> Self {
        Self { roots: Some(roots), worker: Arc::default(), ..self }
    }

    /// Sends a request, and reads the whole response.
    ///
    /// # Errors
    /// If no status has arrived.
    pub async fn send(
        &self,
        request: HttpRequest,
        limits: HttpLimits,
    ) -> Result<HttpResponse, HttpError> {
        let worker = self.worker()?;
        let exchange = exchange(worker.client.clone(), self.proxy, request, limits);
        worker.handle.spawn(exchange).await.map_err(io::Error::other)?
    }

    /// Like [`Self::send`], but blocks the thread.
    ///
    /// # Errors
    /// If no status has arrived.
    pub fn send_blocking(
        &self,
        request: HttpRequest,
        limits: HttpLimits,
    ) -> Result<HttpResponse, HttpError> {
        let worker = self.worker()?;
        let exchange = exchange(worker.client.clone(), self.proxy, request, limits);
        let (sender, result) = mpsc::channel();
        worker.handle.spawn(async move { sender.send(exchange.await).is_ok() });
        result.recv().map_err(io::Error::other)?
    }

    fn worker(&self) -> io::Result<Arc<Worker>> {
        let mut started = self.worker.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(worker) = &*started {
            return Ok(Arc::clone(worker));
        }
        let builder = client_builder(self.program, self.proxy, self.roots.clone());
        let client = builder.map_err(io::Error::other)?.build().map_err(io::Error::other)?;
        Ok(Arc::clone(started.insert(Arc::new(Worker::start(client)?))))
    }
}

async fn exchange(
    client: Client,
    proxy: ProxyUse,
    request: HttpRequest,
    limits: HttpLimits,
) -> Result<HttpResponse, HttpError> {
    let url = Url::parse(&request.url).map_err(|error| HttpError::Url(error.into()))?;
    let proxy = proxy.proxy_for(&url.origin().ascii_serialization())?;
    let failed = |error| HttpError::of(error, proxy.as_ref());
    // A user and a password in the URL become Basic authentication.
    let sending = client.request(request.method, url).headers(request.headers);
    let sending = sending.body(request.body).timeout(limits.timeout);
    let mut received = sending.send().await.map_err(failed)?;
    let body = async {
        let mut body = Vec::new();
        while let Some(chunk) = received.chunk().await.map_err(failed)? {
            if (body.len() + chunk.len()) as u64 > limits.body_max {
                return Err(HttpError::TooLong { max: limits.body_max });
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body)
    };
    let body = body.await;
    Ok(http::Response::from(received).map(|_| body))
}

/// Returns the pause that a response asks for.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    // RFC 9110 section 10.2.3: the value is a number of seconds, or a date.
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || {
        let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
        Some(date.as_secs().saturating_sub(clock::now_seconds()))
    };
    value.parse().ok().or_else(until_date).map(Duration::from_secs)
}
