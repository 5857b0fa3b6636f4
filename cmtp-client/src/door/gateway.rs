//! Forwarding of HTTP requests to a node, under the door's persona.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use cmtp_codec::{Layer, Link};
use cmtp_spec::{FieldIndex, limits};
use futures::{FutureExt, stream};
use tokio::time::Instant;
use uuid::Uuid;

use crate::connection::channel::{Channel, ChannelError};
use crate::connection::streaming::Streaming;
use crate::door::problem::Problem;
use crate::door::recent::{EXCHANGE_MAX, Exchange, Recent};
use crate::door::request::{HttpRequest, allowed};
use crate::door::scope::Scope;
use crate::door::warnings::Warnings;
use crate::door::{guard, response, target};
use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::message::response::Answer;
use crate::trust::known_logs::{LogBroken, LogSeen};

/// An HTTP gateway to one node.
///
/// The path of an HTTP request names a target, such as `/0xS:echo`. The gateway checks the target
/// against its [`Scope`], sends the request on its [`Channel`], and returns the verified response
/// with a `cmtp-message-id` header. Its own errors are `application/problem+json` (RFC 9457).
///
/// HTTP clients are not authenticated. Every client acts with the channel's identity.
///
/// ```no_run
/// # fn example(channel: cmtp_client::Channel) -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::door::{Gateway, GatewayConfig};
/// use cmtp_codec::Pattern;
///
/// let mut config = GatewayConfig::default();
/// config.scope.write.push(Pattern::parse("0xS:orders:**")?);
/// let router = Gateway::new(channel, config).router(); // Pass it to `axum::serve`.
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Gateway {
    channel: Channel,
    scope: Scope,
    recent: Recent,
    warnings: Warnings,
    /// The first inconsistency seen in the node's log. It is stored here because a new connection
    /// would not know of it.
    broken: OnceLock<Arc<LogBroken>>,
}

/// Settings of a [`Gateway`].
#[derive(Debug)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The targets that HTTP clients may call. Default: all reads and no writes.
    pub scope: Scope,
    /// Whether to store the latest exchanges for [`Gateway::recent`]. Default: `false`.
    pub record_recent: bool,
    /// Receives warnings for the operator. Default: they are logged with `tracing`.
    pub warn: fn(&str),
}

impl Default for GatewayConfig {
    fn default() -> Self {
        let warn = |warning: &str| tracing::warn!("{warning}");
        Self { scope: Scope::default(), record_recent: false, warn }
    }
}

/// A complete response, or a streamed one with its first chunk.
enum NodeResponse {
    Complete(Box<Answer>),
    Streamed(Box<Streaming>, Bytes),
}

impl NodeResponse {
    /// The targets that the request's name resolved to, as the node signed them.
    fn resolved(&self) -> Vec<&str> {
        match self {
            Self::Complete(answer) => {
                let layers = answer.replay().message.links.iter().filter_map(Link::layer);
                layers.filter_map(|layer| layer.text(FieldIndex::RESOLVED)).collect()
            }
            Self::Streamed(streaming, _) => {
                streaming.resolved().iter().map(String::as_str).collect()
            }
        }
    }
}

impl Gateway {
    /// Creates a gateway that sends its requests on `channel`.
    pub fn new(channel: Channel, config: GatewayConfig) -> Arc<Self> {
        let GatewayConfig { scope, record_recent, warn } = config;
        let (recent, warnings) = (Recent::new(record_recent), Warnings::new(warn));
        Arc::new(Self { channel, scope, recent, warnings, broken: OnceLock::new() })
    }

    /// Returns the latest exchanges. It is empty unless [`GatewayConfig::record_recent`] is set.
    pub const fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Returns a router that forwards every path to the node, with [`guard`](guard::guard) applied.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(respond).layer(from_fn(guard::guard)).with_state(Arc::clone(self))
    }

    async fn forward(self: Arc<Self>, http: Request) -> Result<Response, Problem> {
        let (head, body) = http.into_parts();
        let target = target::read(head.uri.path());
        let target = target.map_err(|error| Problem::bad_request(error.to_string()))?;
        if head.method == Method::OPTIONS {
            let allow = [(header::ALLOW, allowed(&target))];
            return Ok((StatusCode::NO_CONTENT, allow).into_response());
        }
        self.scope.check(&target)?;
        self.check_log()?;
        let is_write = target.is_write();
        let failed = |error: ChannelError| Problem::from_error(&error, is_write);
        let connection = self.channel.connect_within(TIMEOUT).await.map_err(failed)?;
        let body_max = connection.settings().body_max;
        let http_request = HttpRequest::read(target.clone(), head, body, body_max).await?;
        let prepared = self.channel.prepare(http_request.request.clone()).await.map_err(failed)?;
        let received = match is_write {
            true => self.write(&prepared).await,
            false => self.read(&prepared, http_request.wants_exchange).await,
        };
        self.check_log()?;
        let received = received.map_err(failed)?;
        // Anyone may register a name, so the scope applies to its target too.
        self.scope.check_resolved(received.resolved())?;
        let mut response = match received {
            NodeResponse::Complete(answer) => {
                let mut response = response::whole(&answer, &http_request);
                self.warnings.check_token(&answer);
                self.warnings.add(&target, &answer, response.headers_mut());
                let (method, status) = (http_request.method.as_str(), response.status().as_u16());
                self.recent.add(|| Exchange::new(&prepared, method, status).with(&answer));
                response
            }
            NodeResponse::Streamed(streaming, first) => {
                self.stream(*streaming, first, &http_request.method)
            }
        };
        let id = Uuid::from_bytes(prepared.message_id()).to_string();
        if let Ok(id) = HeaderValue::try_from(id) {
            response.headers_mut().insert(MESSAGE_ID, id);
        }
        Ok(response)
    }

    async fn write(&self, request: &PreparedRequest) -> Result<NodeResponse, ChannelError> {
        let answer = self.channel.send_until_answered(request, TIMEOUT).await?;
        Ok(NodeResponse::Complete(Box::new(answer)))
    }

    /// Sends a read, and retries once if the connection is lost before the response starts.
    async fn read(
        &self,
        request: &PreparedRequest,
        whole: bool,
    ) -> Result<NodeResponse, ChannelError> {
        let started = Instant::now();
        match self.read_once(request, whole).await {
            Err(error) if error.is_retryable() && started.elapsed() < TIMEOUT => {
                self.read_once(request, whole).await
            }
            received => received,
        }
    }

    async fn read_once(
        &self,
        request: &PreparedRequest,
        whole: bool,
    ) -> Result<NodeResponse, ChannelError> {
        let connection = self.channel.connect_within(TIMEOUT).await?;
        let streaming = connection.open_prepared(request).await?;
        let mut streaming = streaming.begins_within(TIMEOUT).keeping();
        let mut bytes = 0;
        while let Some(chunk) = streaming.next().await? {
            if chunk.is_sealed() && !streaming.is_over() {
                if !whole {
                    if !self.recent.is_enabled() {
                        streaming.forget();
                    }
                    return Ok(NodeResponse::Streamed(Box::new(streaming), chunk.data));
                }
                bytes += chunk.data.len() as u64;
                if bytes > BUFFERED_MAX {
                    return Err(CallError::TooLarge { max: BUFFERED_MAX }.into());
                }
            }
        }
        let answer = streaming.finish().await?.into_answer();
        Ok(NodeResponse::Complete(Box::new(answer.ok_or(CallError::Lost)?)))
    }

    /// Forwards each chunk once the node has signed it. If the stream is cut, the HTTP body is
    /// aborted.
    fn stream(self: &Arc<Self>, streaming: Streaming, first: Bytes, method: &Method) -> Response {
        let deciding = streaming.deciding().cloned();
        let status = deciding.as_ref().map_or(cmtp_spec::Status::OK, |layer| layer.status);
        let exchange = Exchange::new(streaming.request(), method.as_str(), status.0);
        let sent = first.len();
        let state = ResponseStream { gateway: Arc::clone(self), streaming, exchange, sent };
        let rest = stream::try_unfold(Some(state), |state| async move {
            match state {
                Some(state) => state.next().await,
                None => Ok(None),
            }
        });
        let first = stream::once(async { Ok::<_, io::Error>(first) });
        let body = Body::from_stream(futures::StreamExt::chain(first, rest));
        response::streamed(status, deciding.iter().flat_map(Layer::fields), body)
    }

    /// Fails with 502 if the node's log was found to be inconsistent.
    fn check_log(&self) -> Result<(), Problem> {
        match self.broken_log() {
            Some(broken) => {
                let detail = format!("do not rely on this node: its log is inconsistent: {broken}");
                Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
            }
            None => Ok(()),
        }
    }

    /// Returns the first inconsistency found in the node's log, if any. From then on, requests fail
    /// with 502.
    pub fn broken_log(&self) -> Option<&LogBroken> {
        // The log is checked concurrently with responses. Do not wait for the result.
        if let Some(LogSeen::Broken(broken)) = self.channel.log_seen().now_or_never().flatten() {
            self.mark_log_broken(broken);
        }
        self.broken.get().map(|broken| &**broken)
    }

    /// Marks the node's log as inconsistent, so that all further requests fail with 502.
    pub fn mark_log_broken(&self, broken: Arc<LogBroken>) {
        // Only the first inconsistency is stored.
        let _known = self.broken.set(broken);
    }
}

/// The remainder of a streamed response.
struct ResponseStream {
    gateway: Arc<Gateway>,
    streaming: Streaming,
    exchange: Exchange,
    sent: usize,
}

impl ResponseStream {
    async fn next(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        while let Some(chunk) = self.streaming.next().await.map_err(io::Error::other)? {
            if chunk.is_sealed() {
                self.sent = self.sent.saturating_add(chunk.data.len());
                if self.sent > EXCHANGE_MAX {
                    self.streaming.forget();
                }
                return Ok(Some((chunk.data, Some(self))));
            }
        }
        let ending = self.streaming.finish().await.map_err(io::Error::other)?;
        let is_cut = ending.is_cut();
        let exchange = self.exchange;
        self.gateway.recent.add(|| match ending.into_answer() {
            Some(answer) => exchange.with(&answer),
            None => exchange,
        });
        if is_cut { Err(io::Error::other("the stream was cut")) } else { Ok(None) }
    }
}

async fn respond(State(gateway): State<Arc<Gateway>>, http: Request) -> Response {
    gateway.forward(http).await.unwrap_or_else(IntoResponse::into_response)
}

/// The header with the message id, for finding the exchange in the node's journal or with
/// `cmtp verify --id`.
const MESSAGE_ID: HeaderName = HeaderName::from_static("cmtp-message-id");
/// Equal to the node's service deadline. The HTTP client, which might wait longer, then gets an
/// error.
const TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
/// Maximum size of a stream that is buffered to be returned as one exchange, in bytes.
const BUFFERED_MAX: u64 = 2 * limits::BODY_MAX;
