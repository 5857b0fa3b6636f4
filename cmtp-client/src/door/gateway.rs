//! Takes requests of HTTP to a node, as the persona whose door it is.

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
use crate::door::request::{Question, allowed};
use crate::door::recent::{Exchange, ONE_MAX, Recent};
use crate::door::scope::Scope;
use crate::door::warnings::Warnings;
use crate::door::{guard, response, target};
use crate::message::answer::Answer;
use crate::message::error::CallError;
use crate::message::request::PreparedRequest;
use crate::trust::known_logs::{LogBroken, LogSeen};

/// The way to one node.
#[derive(Debug)]
pub struct Gateway {
    channel: Channel,
    scope: Scope,
    recent: Recent,
    warnings: Warnings,
    /// What is wrong with the node's log, from when it was seen on: another connection begins without knowing.
    broken: OnceLock<Arc<LogBroken>>,
}

/// Settings of a [`Gateway`].
#[derive(Debug)]
#[non_exhaustive]
pub struct GatewayConfig {
    /// The targets that HTTP clients may call. Default: all reads and no writes.
    pub scope: Scope,
    /// Whether to store the last exchanges for [`Gateway::recent`]. Default: no.
    pub keeps_recent: bool,
    /// Receives warnings for the operator. Default: they are logged with `tracing`.
    pub warn: fn(&str),
}

impl Default for GatewayConfig {
    fn default() -> Self {
        let warn = |warning: &str| tracing::warn!("{warning}");
        Self { scope: Scope::default(), keeps_recent: false, warn }
    }
}

/// An answer, or the beginning of one that goes on.
enum Came {
    Whole(Box<Answer>),
    Begun(Box<Streaming>, Bytes),
}

impl Came {
    /// The targets that the request's name resolved to, as the node signed them.
    fn resolved(&self) -> Vec<&str> {
        match self {
            Self::Whole(answer) => {
                let layers = answer.replay().message.links.iter().filter_map(Link::layer);
                layers.filter_map(|layer| layer.text(FieldIndex::RESOLVED)).collect()
            }
            Self::Begun(streaming, _) => streaming.resolved().iter().map(String::as_str).collect(),
        }
    }
}

impl Gateway {
    /// Creates a gateway that sends its requests on `channel`.
    pub fn new(channel: Channel, config: GatewayConfig) -> Arc<Self> {
        let GatewayConfig { scope, keeps_recent, warn } = config;
        let (recent, warnings) = (Recent::new(keeps_recent), Warnings::new(warn));
        Arc::new(Self { channel, scope, recent, warnings, broken: OnceLock::new() })
    }

    /// The last exchanges that went through this door.
    pub const fn recent(&self) -> &Recent {
        &self.recent
    }

    /// Answers every path, on whatever listener.
    pub fn router(self: &Arc<Self>) -> Router {
        Router::new().fallback(respond).layer(from_fn(guard::guard)).with_state(Arc::clone(self))
    }

    async fn ask(self: Arc<Self>, http: Request) -> Result<Response, Problem> {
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
        let failed = |error: ChannelError| Problem::of_error(&error, is_write);
        let connection = self.channel.connect_within(PATIENCE).await.map_err(failed)?;
        let body_max = connection.settings().body_max;
        let question = Question::read(target.clone(), head, body, body_max).await?;
        let prepared = self.channel.prepare(question.request.clone()).await.map_err(failed)?;
        let came = match is_write {
            true => self.write(&prepared).await,
            false => self.read(&prepared, question.wants_exchange).await,
        };
        self.check_log()?;
        let came = came.map_err(failed)?;
        // Anyone may register a name, so the scope applies to its target too.
        self.scope.check_resolved(came.resolved())?;
        let mut response = match came {
            Came::Whole(answer) => {
                let mut response = response::whole(&answer, &question);
                self.warnings.check_token(&answer);
                self.warnings.add(&target, &answer, response.headers_mut());
                let (method, status) = (question.method.as_str(), response.status().as_u16());
                self.recent.add(|| Exchange::new(&prepared, method, status).with(&answer));
                response
            }
            Came::Begun(streaming, first) => self.stream(*streaming, first, &question.method),
        };
        let id = Uuid::from_bytes(prepared.message_id()).to_string();
        if let Ok(id) = HeaderValue::try_from(id) {
            response.headers_mut().insert(MESSAGE_ID, id);
        }
        Ok(response)
    }

    async fn write(&self, request: &PreparedRequest) -> Result<Came, ChannelError> {
        let answer = self.channel.send_until_answered(request, PATIENCE).await?;
        Ok(Came::Whole(Box::new(answer)))
    }

    /// Reads once more where the connection was lost before anything came of the answer.
    async fn read(&self, request: &PreparedRequest, whole: bool) -> Result<Came, ChannelError> {
        let begun = Instant::now();
        match self.read_once(request, whole).await {
            Err(error) if error.is_retryable() && begun.elapsed() < PATIENCE => {
                self.read_once(request, whole).await
            }
            came => came,
        }
    }

    async fn read_once(
        &self,
        request: &PreparedRequest,
        whole: bool,
    ) -> Result<Came, ChannelError> {
        let connection = self.channel.connect_within(PATIENCE).await?;
        let streaming = connection.open_prepared(request).await?;
        let mut streaming = streaming.begins_within(PATIENCE).keeping();
        let mut bytes = 0;
        while let Some(chunk) = streaming.next().await? {
            if chunk.is_sealed() && !streaming.is_over() {
                if !whole {
                    if !self.recent.is_shown() {
                        streaming.forget();
                    }
                    return Ok(Came::Begun(Box::new(streaming), chunk.data));
                }
                bytes += chunk.data.len() as u64;
                if bytes > WHOLE_MAX {
                    return Err(CallError::TooLarge { max: WHOLE_MAX }.into());
                }
            }
        }
        let answer = streaming.finish().await?.into_answer();
        Ok(Came::Whole(Box::new(answer.ok_or(CallError::Lost)?)))
    }

    /// Gives out each part of an answer once the node signed for it. One that was cut ends without HTTP's own end.
    fn stream(self: &Arc<Self>, streaming: Streaming, first: Bytes, method: &Method) -> Response {
        let deciding = streaming.deciding().cloned();
        let status = deciding.as_ref().map_or(cmtp_spec::Status::OK, |layer| layer.status);
        let exchange = Exchange::new(streaming.request(), method.as_str(), status.0);
        let sent = first.len();
        let reading = Reading { gateway: Arc::clone(self), streaming, exchange, sent };
        let rest = stream::try_unfold(Some(reading), |reading| async move {
            match reading {
                Some(reading) => reading.next().await,
                None => Ok(None),
            }
        });
        let first = stream::once(async { Ok::<_, io::Error>(first) });
        let body = Body::from_stream(futures::StreamExt::chain(first, rest));
        response::streamed(status, deciding.iter().flat_map(Layer::fields), body)
    }

    /// Gives out nothing more of a node whose log is not what it was.
    fn check_log(&self) -> Result<(), Problem> {
        match self.broken_log() {
            Some(broken) => {
                let detail =
                    format!("do not rely on this node: its log is not what it was: {broken}");
                Err(Problem::new(StatusCode::BAD_GATEWAY, detail))
            }
            None => Ok(()),
        }
    }

    /// What is wrong with the node's log, where anything was since the door was opened.
    pub fn broken_log(&self) -> Option<&LogBroken> {
        // What the node shows of it comes beside the answers; nobody waits for it here.
        if let Some(LogSeen::Broken(broken)) = self.channel.log_seen().now_or_never().flatten() {
            self.distrust(broken);
        }
        self.broken.get().map(|broken| &**broken)
    }

    /// Gives out nothing more of this node.
    pub fn distrust(&self, broken: Arc<LogBroken>) {
        // The first is as good as any.
        let _known = self.broken.set(broken);
    }
}

/// A streamed answer on its way.
struct Reading {
    gateway: Arc<Gateway>,
    streaming: Streaming,
    exchange: Exchange,
    sent: usize,
}

impl Reading {
    async fn next(mut self) -> io::Result<Option<(Bytes, Option<Self>)>> {
        while let Some(chunk) = self.streaming.next().await.map_err(io::Error::other)? {
            if chunk.is_sealed() {
                self.sent = self.sent.saturating_add(chunk.data.len());
                if self.sent > ONE_MAX {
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
    gateway.ask(http).await.unwrap_or_else(IntoResponse::into_response)
}

/// By which the exchange is found again: in the node's journal, and by `cmtp verify --id`.
const MESSAGE_ID: HeaderName = HeaderName::from_static("cmtp-message-id");
/// As long as a node gives a service; then HTTP's side is told, which may be waiting for longer.
const PATIENCE: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
/// Of a stream that is wanted as one exchange, in memory.
const WHOLE_MAX: u64 = 2 * limits::BODY_MAX;
