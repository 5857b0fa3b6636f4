//! The HTTP endpoints: `/healthz` and `/metrics` for operators, `/log` for auditors, and the JWK
//! Set with which services verify callers.

pub mod server;

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cmtp_server_core::pipeline::metrics::plain;
use cmtp_server_store::log::CHECKPOINT;
use cmtp_server_store::node_keys::NodeKeys;
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tower_http::compression::CompressionLayer;
use tower_http::compression::predicate::SizeAbove;
use tower_http::services::ServeDir;

use crate::Node;
use crate::listeners::monitoring::server::{Bounds, serve};

/// The node's HTTP server. It serves until it is dropped.
pub struct Http {
    listener: TcpListener,
    node: Arc<dyn Pages>,
    hosts: Arc<[String]>,
}

/// The content of the endpoints: that of a single node, or of a cluster member in any role.
pub trait Pages: Send + Sync {
    /// Returns the reason why requests cannot be served, if any.
    fn trouble(&self) -> Option<String>;
    fn warnings(&self) -> Vec<String>;
    /// Returns all metrics as OpenMetrics text.
    fn metrics_text(&self) -> String;
    fn keys(&self) -> Arc<NodeKeys>;
    /// Returns the directory that has one subdirectory per log, if the logs are public.
    fn log_root(&self) -> Option<PathBuf>;
}

impl Pages for Node {
    fn trouble(&self) -> Option<String> {
        self.monitor().trouble()
    }

    fn warnings(&self) -> Vec<String> {
        self.monitor().warnings()
    }

    fn metrics_text(&self) -> String {
        self.monitor().metrics_text()
    }

    fn keys(&self) -> Arc<NodeKeys> {
        self.pipeline().iam.keys.get()
    }

    fn log_root(&self) -> Option<PathBuf> {
        self.pipeline().live().check_gives_evidence().ok().map(|()| Self::log_root(self))
    }
}

impl Http {
    /// Binds the TCP address.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be bound.
    pub async fn bind(node: Arc<Node>, listen: SocketAddr) -> io::Result<Self> {
        bind_pages(node, listen).await
    }

    /// Allows these `Host` names for `/healthz` and `/metrics` on a loopback address, for use with
    /// a reverse proxy.
    #[must_use]
    pub fn with_hosts(self, hosts: &[String]) -> Self {
        Self { hosts: hosts.into(), ..self }
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns the system's error if the address cannot be read.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until the process exits.
    ///
    /// # Errors
    /// Returns the system's error if the bound address cannot be read.
    pub async fn run(self) -> io::Result<Infallible> {
        #[inline(never)]
        fn boxed(this: Http) -> BoxFuture<'static, io::Result<Infallible>> {
            Box::pin(this.serve_pages())
        }
        boxed(self).await
    }

    async fn serve_pages(self) -> io::Result<Infallible> {
        let mut own = Router::new().route("/healthz", get(health)).route("/metrics", get(metrics));
        if self.address()?.ip().to_canonical().is_loopback() {
            own = own.route_layer(from_fn_with_state(self.hosts, reject_foreign_host));
        }
        if let Some(root) = self.node.log_root() {
            own = own.nest("/log", log(&root));
        }
        let pages = own.route(JWK_SET, get(jwk_set)).with_state(self.node);
        Ok(serve(self.listener, pages, Bounds::default()).await)
    }
}

/// Like [`Http::bind`], for the endpoints of any node.
pub async fn bind_pages(node: Arc<dyn Pages>, listen: SocketAddr) -> io::Result<Http> {
    Ok(Http { listener: TcpListener::bind(listen).await?, node, hosts: Arc::default() })
}

/// Replaces the content of the endpoints with one that is built on it.
pub fn map_pages(http: Http, map: impl FnOnce(Arc<dyn Pages>) -> Arc<dyn Pages>) -> Http {
    Http { node: map(http.node), ..http }
}

/// Responds to every request with 503 and the current `text`, until the future is dropped.
pub async fn serve_unavailable(
    listener: TcpListener,
    hosts: Arc<[String]>,
    text: impl Fn() -> String + Clone + Send + Sync + 'static,
) -> io::Result<Infallible> {
    // An open connection would outlive this server, and never see the node become healthy.
    let close = [(header::CONNECTION, "close")];
    let respond = move || std::future::ready((StatusCode::SERVICE_UNAVAILABLE, close, text()));
    let mut pages = Router::new().fallback(respond);
    if listener.local_addr()?.ip().to_canonical().is_loopback() {
        pages = pages.layer(from_fn_with_state(hosts, reject_foreign_host));
    }
    Ok(serve(listener, pages, Bounds::default()).await)
}

/// Rejects requests for an unknown host name, to prevent DNS rebinding.
///
/// A web page can point its own name at a loopback address, and could then read these endpoints.
async fn reject_foreign_host(
    State(hosts): State<Arc<[String]>>,
    request: Request,
    next: Next,
) -> Response {
    let values = request.headers().get_all(header::HOST);
    if values.iter().all(|host| host.to_str().is_ok_and(|host| is_allowed_host(host, &hosts))) {
        return next.run(request).await;
    }
    (StatusCode::MISDIRECTED_REQUEST, FOREIGN_HOST).into_response()
}

/// Whether `host` is an IP address, which cannot be rebound, or `localhost` or one of `hosts`.
fn is_allowed_host(host: &str, hosts: &[String]) -> bool {
    let Ok(host) = host.parse::<Authority>() else { return false };
    let name = host.host();
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let mut names = hosts.iter().map(String::as_str).chain(["localhost"]);
    is_address || names.any(|own| own.eq_ignore_ascii_case(name))
}

async fn health(State(node): State<Arc<dyn Pages>>) -> Response {
    let (status, first) = match node.trouble() {
        None => (StatusCode::OK, "ok".to_owned()),
        Some(trouble) => (StatusCode::SERVICE_UNAVAILABLE, trouble),
    };
    // Warnings do not change the status: the node still serves, and a restart would fix none of
    // them.
    let warnings = node.warnings().into_iter().map(|it| format!("warning: {it}\n"));
    (status, format!("{first}\n{}", warnings.collect::<String>())).into_response()
}

async fn metrics(State(node): State<Arc<dyn Pages>>, headers: HeaderMap) -> Response {
    metrics_response(node.metrics_text(), &headers)
}

/// Serves OpenMetrics if the client accepts it, and otherwise the older text format.
pub fn metrics_response(text: String, headers: &HeaderMap) -> Response {
    let mut accepted = headers.get_all(header::ACCEPT).iter().filter_map(|it| it.to_str().ok());
    let (content_type, text) = if accepted.any(|it| it.contains("application/openmetrics-text")) {
        (OPEN_METRICS, text)
    } else {
        (PLAIN_METRICS, plain(&text))
    };
    ([(header::CONTENT_TYPE, content_type)], text).into_response()
}

/// [HTP-11] Serves the key with which the node signs requests to HTTP services.
async fn jwk_set(State(node): State<Arc<dyn Pages>>) -> Response {
    // A key that was rotated after a compromise must not stay in caches.
    let headers =
        [(header::CONTENT_TYPE, "application/jwk-set+json"), (header::CACHE_CONTROL, "no-cache")];
    node.keys().http_key().map_or_else(
        |_error| StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        |key| (headers, key.jwk_set().to_string()).into_response(),
    )
}

/// [LOG-6] Sets content and cache headers. A checkpoint is text and changes, and tiles are
/// immutable.
async fn set_log_headers(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let (is_checkpoint, is_tile) = (path.ends_with(CHECKPOINT), path.contains("/tile/"));
    let mut response = next.run(request).await;
    if is_checkpoint && response.status().is_success() {
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(TEXT));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    } else if is_tile && response.status().is_success() {
        let for_a_year = HeaderValue::from_static("max-age=31536000, immutable");
        response.headers_mut().insert(header::CACHE_CONTROL, for_a_year);
    }
    response
}

/// [LOG-6] Serves the log's files from disk. Having no extension, they are
/// `application/octet-stream`.
fn log(root: &Path) -> Router<Arc<dyn Pages>> {
    let compression = CompressionLayer::new().gzip(true).compress_when(SizeAbove::new(COMPRESS));
    let files = ServeDir::new(root).append_index_html_on_directories(false);
    Router::new().fallback_service(files).layer(from_fn(set_log_headers)).layer(compression)
}

const FOREIGN_HOST: &str = "unknown host: on a loopback address, only localhost and IP addresses \
    are accepted; add the name that your proxy forwards to http.hosts in the configuration\n";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const PLAIN_METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const JWK_SET: &str = "/.well-known/jwks.json";
/// Size in bytes below which compression saves nothing.
const COMPRESS: u64 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_configured_hosts_are_allowed() {
        let named = ["node.example".to_owned()];
        for own in [
            "localhost",
            "LOCALHOST:9433",
            "127.0.0.1:9433",
            "[::1]:80",
            "[::1]",
            "192.0.2.1",
            "node.example",
            "Node.Example:443",
        ] {
            assert!(is_allowed_host(own, &named), "{own}");
        }
        for foreign in [
            "evil.example",
            "evil.example:9433",
            "localhost.evil.example",
            "127.0.0.1.x",
            "",
            "x y",
        ] {
            assert!(!is_allowed_host(foreign, &named), "{foreign}");
        }
        assert!(!is_allowed_host("node.example", &[]));
    }
}
