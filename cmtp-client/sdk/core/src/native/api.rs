//! HTTP requests to an API behind the node, through a door in this process.

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{self, HeaderMap, HeaderName, HeaderValue, Uri, header};
use bytes::Bytes;
use cmtp_client::door::{ApiConfig, Gateway, GatewayConfig, ProofLimits, ProofStore, ProofUpkeep};
use cmtp_client::text;
use cmtp_codec::http::{ApiName, is_safe_method};
use http_body_util::BodyExt;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::error::{Error, ErrorKind};
use crate::feed::Feed;
use crate::log::LogGuard;
use crate::native::Transport;
use crate::native::connections::Connections;
use crate::native::stored_proof::{Progress, StoredProof};
use crate::node::Node;

/// An API of the node, as `cmtp door --for` offers it, with writes allowed.
#[derive(Clone, Debug)]
pub struct Api(Arc<Door>);

#[derive(Debug)]
struct Door {
    transport: Transport,
    name: ApiName,
    proofs: PathBuf,
    upkeep: ProofUpkeep,
    /// Created by the first request, because opening the store blocks.
    gateway: OnceCell<Arc<Gateway>>,
    closed: CancellationToken,
    log: LogGuard,
    connections: Connections,
}

/// The options of [`Node::api_with`]. They mirror those of `cmtp door`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ApiOptions {
    /// The directory for the proofs, like `--keep`.
    pub proofs: Option<PathBuf>,
    /// The URL of the authority that stamps the proofs, like `--tsa`.
    pub tsa: Option<String>,
    /// The file with the witnesses that must cosign each proof, like `--witnesses`.
    pub witnesses: Option<PathBuf>,
}

/// A request to an [`Api`].
#[derive(Clone, Debug)]
pub struct HttpRequest {
    /// The method.
    pub method: String,
    /// An absolute URL. Its host is only the default of the `Host` header.
    pub url: String,
    /// The headers.
    pub headers: Vec<(String, Bytes)>,
    /// The whole body, which is signed before it is sent.
    pub body: Bytes,
}

/// The verified head of a response, or an error of the door as `application/problem+json`.
#[derive(Debug)]
pub struct HttpResponse {
    /// The status.
    pub status: u16,
    /// The headers.
    pub headers: Vec<(String, Bytes)>,
    /// The body.
    pub body: HttpBody,
    /// The proof, unless the request was not sent or its proof could not be stored.
    pub proof: Option<StoredProof>,
}

/// The body of a response. The node has signed each chunk.
#[derive(Clone, Debug)]
pub struct HttpBody {
    feed: Feed<Chunks>,
}

#[derive(Debug)]
struct Chunks {
    body: Body,
    progress: Progress,
    /// Whether the request's method may have an effect.
    is_write: bool,
}

impl Node {
    /// Returns the API `name`. Its proofs are stored in the directory `proofs`, or else where
    /// `cmtp door` stores them, within the door's default limits.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] for an invalid name, or at a peer.
    pub fn api(&self, name: &str, proofs: Option<PathBuf>) -> Result<Api, Error> {
        self.api_with(name, ApiOptions { proofs, ..ApiOptions::default() })
    }

    /// Like [`Node::api`]. Timestamps and cosignatures are added in the background from the first
    /// request on, and warnings about them go to standard error.
    ///
    /// # Errors
    /// Also [`ErrorKind::Usage`] for an invalid option.
    pub fn api_with(&self, name: &str, options: ApiOptions) -> Result<Api, Error> {
        self.check_open()?;
        if self.channel().is_ok_and(|it| it.peer().is_some()) {
            return Err(Error::usage("the API of a peer is out of reach; connect to the peer"));
        }
        let parsed: ApiName = name.parse().map_err(Error::usage)?;
        if let Transport::Https(node) = &self.transport
            && *node.api() != parsed
        {
            return Err(Error::usage(format!(
                "{} serves the API {}, and not {name}",
                node.url().origin(),
                node.api()
            )));
        }
        let default = || self.shared.local.home.file("proofs").join(parsed.as_str());
        let proofs = std::path::absolute(options.proofs.clone().unwrap_or_else(default))
            .map_err(Error::usage)?;
        let upkeep = options.upkeep()?;
        let key = (name.to_owned(), ApiOptions { proofs: Some(proofs.clone()), ..options });
        let transport = self.transport.clone();
        let closed = self.shared.closed.clone();
        let (log, connections) = (self.shared.log.clone(), self.shared.local.connections.clone());
        let gateway = OnceCell::new();
        let door =
            Door { transport, name: parsed, proofs, upkeep, gateway, closed, log, connections };
        Ok(self.shared.local.apis().entry(key).or_insert_with(|| Api(Arc::new(door))).clone())
    }
}

impl ApiOptions {
    fn upkeep(&self) -> Result<ProofUpkeep, Error> {
        let invalid =
            |option: &str, cause: &dyn Display| Error::usage(format!("invalid {option}: {cause}"));
        let mut upkeep = ProofUpkeep::default();
        upkeep.tsa =
            self.tsa.as_deref().map(str::parse).transpose().map_err(|it| invalid("tsa", &it))?;
        if let Some(path) = &self.witnesses {
            let policy = text::read(path, POLICY_MAX).map_err(|it| invalid("witnesses", &it))?;
            upkeep.witnesses =
                Some(Arc::new(policy.parse().map_err(|it| invalid("witnesses", &it))?));
        }
        Ok(upkeep)
    }
}

impl Api {
    /// Waits for a connection to the node. An HTTP client that times out here has sent nothing.
    ///
    /// # Errors
    /// [`ErrorKind::Unreachable`], [`ErrorKind::Untrusted`] or [`ErrorKind::Closed`].
    pub async fn connect(&self) -> Result<(), Error> {
        self.0.check_open()?;
        let Transport::Quic(channel) = &self.0.transport else { return Ok(()) };
        let connected = channel.connect_within(CONNECT_TIMEOUT).await;
        self.0.check_open()?;
        connected.map(drop).map_err(|error| Error::of_channel(&error, false))
    }

    /// Sends a request. A rejection or a failed connection is a response with an error status.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`] if the request is not valid HTTP, or the proofs can't be stored.
    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Error> {
        self.0.check_open()?;
        let request =
            request.into_http().map_err(|it| Error::usage(format!("the request: {it}")))?;
        let is_write = !is_safe_method(request.method().as_str());
        let gateway = self.0.gateway.get_or_try_init(|| self.0.open()).await?;
        let (head, body) = gateway.call(request).await.into_parts();
        // A complete response has a known size, and its proof is stored already.
        let progress = Progress::new(body.size_hint().exact().is_some());
        let proof = proof_id(&head.headers)
            .map(|id| StoredProof::new(id, self.0.proofs.clone(), progress.observer()));
        let header = |(name, value): (&HeaderName, &HeaderValue)| {
            (name.as_str().to_owned(), Bytes::copy_from_slice(value.as_bytes()))
        };
        // The gateway cuts its streams when it is closed. A reader must see that as an error.
        let feed = Feed::new(Chunks { body, progress, is_write }, &CancellationToken::new());
        let headers = head.headers.iter().map(header).collect();
        Ok(HttpResponse { status: head.status.as_u16(), headers, body: HttpBody { feed }, proof })
    }

    pub(crate) fn gateway(&self) -> Option<Arc<Gateway>> {
        self.0.gateway.get().cloned()
    }
}

impl Door {
    fn check_open(&self) -> Result<(), Error> {
        self.log.check()?;
        if self.closed.is_cancelled() { Err(Error::closed()) } else { Ok(()) }
    }

    async fn open(&self) -> Result<Arc<Gateway>, Error> {
        let mut config = GatewayConfig::default();
        // The packages have no logger, and a user must learn of missing evidence and of a filling disk.
        let path = self.proofs.clone();
        let store =
            spawn_blocking(move || ProofStore::open(path, ProofLimits::default(), print_warning));
        let store = store.await.map_err(Error::usage)?.map_err(|error| {
            let path = self.proofs.display();
            Error::usage(format!(
                "can't store proofs in {path}: {error}; choose a directory with the option `proofs`"
            ))
        })?;
        config.scope.write.push(self.name.below().clone());
        let upkeep = self.upkeep.clone();
        let gateway = match &self.transport {
            Transport::Quic(channel) => {
                config.api.insert(ApiConfig::new(self.name.clone(), store)).upkeep = upkeep;
                Gateway::new(channel.clone(), config)
            }
            Transport::Https(node) => {
                Gateway::over_https(node.clone(), Arc::new(store), upkeep, config)
            }
        };
        self.connections.gateways.add(&gateway);
        Ok(gateway)
    }
}

impl HttpRequest {
    fn into_http(self) -> Result<http::Request<Body>, http::Error> {
        let url: Uri = self.url.parse()?;
        let path = url.path_and_query().map_or("/", |it| it.as_str());
        let mut request = http::Request::builder().method(self.method.as_str()).uri(path);
        for (name, value) in &self.headers {
            request = request.header(name.as_str(), &value[..]);
        }
        let mut request = request.body(Body::from(self.body))?;
        // The text before an `@` is a credential.
        if let Some(host) = url.authority().and_then(|it| it.as_str().rsplit('@').next()) {
            request.headers_mut().entry(header::HOST).or_insert(HeaderValue::from_str(host)?);
        }
        Ok(request)
    }
}

impl HttpBody {
    /// Returns the next chunk, or `None` at the end. This method is cancel safe.
    ///
    /// # Errors
    /// [`ErrorKind::Unreachable`] if the stream was cut, or [`ErrorKind::OutcomeUnknown`] if it is that of a write.
    pub async fn next(&self) -> Result<Option<Bytes>, Error> {
        let chunk = self.feed.read(|mut turn| async move {
            let Some(chunks) = turn.reader() else { return Ok(None) };
            chunks.next().await
        });
        chunk.await
    }

    /// Stops reading. The proof then ends where the node stopped the stream.
    pub fn close(&self) {
        self.feed.close();
    }
}

impl Chunks {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let end = loop {
            match self.body.frame().await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if !data.is_empty() => return Ok(Some(data)),
                    _trailers => {}
                },
                Some(Err(error)) => {
                    let error = Error::new(ErrorKind::Unreachable, error);
                    break Err(error.with_unknown_outcome(self.is_write));
                }
                None => break Ok(None),
            }
        };
        self.progress.finish();
        end
    }
}

fn print_warning(warning: &str) {
    let _closed = writeln!(io::stderr(), "cmtp: {warning}");
}

fn proof_id(headers: &HeaderMap) -> Option<Uuid> {
    let is_lost = headers.get("cmtp-proof").is_some_and(|value| value == "lost");
    headers.get("cmtp-message-id").filter(|_| !is_lost)?.to_str().ok()?.parse().ok()
}

const POLICY_MAX: u64 = 1 << 20;
/// As long as a call tries to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
