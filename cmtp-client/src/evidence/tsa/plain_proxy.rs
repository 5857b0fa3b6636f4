//! A timestamp request that a proxy forwards without a tunnel, which ureq cannot send.

use std::error::Error;
use std::{io, iter, thread};

use cmtp_spec::limits;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use ureq::http::{Response, Uri};
use ureq::{Body, Proxy};

use super::{QUERY_TYPE, TIMEOUT};

pub(super) fn post(proxy: &Proxy, url: &Uri, query: &[u8]) -> io::Result<Response<Body>> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let response = runtime.block_on(exchange(proxy, url, query));
        response.map_err(|error| {
            // The URL may have a password.
            let error = error.without_url();
            let cause = iter::successors(Some(&error as &dyn Error), |&it| it.source()).last();
            io::Error::other(format!("through the proxy: {}", cause.unwrap_or(&error)))
        })
    };
    // The caller's thread may have a runtime already.
    thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn exchange(proxy: &Proxy, url: &Uri, query: &[u8]) -> reqwest::Result<Response<Body>> {
    let client = reqwest::Client::builder()
        .proxy(reqwest::Proxy::http(proxy.uri().to_string())?)
        .tls_certs_only([])
        .user_agent(concat!("cmtp/", env!("CARGO_PKG_VERSION")))
        // [TSP-8]
        .redirect(Policy::none())
        .timeout(TIMEOUT)
        .build()?;
    let request = client.post(url.to_string()).header(CONTENT_TYPE, QUERY_TYPE);
    let mut received = request.body(query.to_vec()).send().await?;
    let mut body = Vec::new();
    while body.len() as u64 <= limits::TIMESTAMP_REPLY_MAX
        && let Some(chunk) = received.chunk().await?
    {
        body.extend(chunk);
    }
    let mut response = Response::new(Body::builder().data(body));
    *response.status_mut() = received.status();
    response.headers_mut().clone_from(received.headers());
    Ok(response)
}
