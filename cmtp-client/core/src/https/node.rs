//! The listener at one origin: its pin, the caller's token, and the connections to it.

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use cmtp_base::{ProxyUse, client_builder, text};
use cmtp_codec::fleet::{Certificate, Pin, Roster};
use cmtp_codec::http::{ApiName, McpEndpoint};
use cmtp_codec::inline;
use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_spec::limits;
use parking_lot::Mutex;
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use tokio::time::timeout;

use crate::home::Home;
use crate::https::call::UnprovedResponse;
use crate::https::document;
use crate::https::error::HttpsError;
use crate::https::key_lists::KeyLists;
use crate::https::url::HttpsUrl;
use crate::trust::known_domains::KnownDomains;
use crate::trust::known_keys::KnownKeys;
use crate::trust::known_rosters;

/// The API behind one host name of a node's or a fleet's HTTPS listener. Clones share their connections.
///
/// It uses the proxy in `HTTPS_PROXY`, and follows no redirect.
///
/// ```no_run
/// # use cmtp_client_core as cmtp_client;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use cmtp_client::https::{HttpsNode, HttpsOptions, HttpsRequest, HttpsResponse, Method};
///
/// let url = "https://api.example.com/v1/orders/7".parse()?;
/// let mut options = HttpsOptions::default();
/// options.home = Some(cmtp_client::Home::from_env()?);
/// options.token = Some("@key".to_owned());
/// let node = HttpsNode::open(&url, options).await?;
/// if let HttpsResponse::Proved(mut response) = node.call(HttpsRequest::new(Method::GET, url)).await? {
///     while let Some(part) = response.next().await? {
///         println!("{} bytes are signed", part.bodies().map(|it| it.len()).sum::<usize>());
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct HttpsNode(pub(super) Arc<Listener>);

/// The settings of [`HttpsNode::open`].
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct HttpsOptions {
    /// An API key or a JWT, or `@FILE` to follow the one in a file. No variable is read in its place.
    pub token: Option<String>,
    /// The node or the fleet to expect. Default: the one that the domain had at its first use.
    pub pin: Option<Pin>,
    /// The directory with the known domains, key lists and rosters. Without one, `pin` is required.
    pub home: Option<Home>,
    /// Receives the notices of a new pin, and of a key that the node has declared stolen.
    pub notify: Option<fn(&str)>,
}

#[derive(Debug)]
pub(super) struct Listener {
    pub(super) client: Client,
    pub(super) url: HttpsUrl,
    pub(super) pin: Pin,
    pub(super) api: ApiName,
    pub(super) body_max: u64,
    pub(super) key_lists: KeyLists,
    /// Set once a document has named the endpoint of an MCP route.
    mcp: OnceLock<McpEndpoint>,
    token: Token,
    home: Option<Home>,
    /// The start of the last search for a fleet's revoked nodes.
    revocations_checked: Mutex<Instant>,
    /// The connections that have last reached each node of a fleet.
    by_node: Mutex<HashMap<PublicKey, Client>>,
}

enum Token {
    None,
    Fixed(String),
    InFile(PathBuf),
}

impl HttpsNode {
    /// Fetches the listener's document, and compares it with the pin. The path of `url` is ignored.
    ///
    /// # Errors
    /// Any [`HttpsError`] that says that no call was sent.
    pub async fn open(url: &HttpsUrl, options: HttpsOptions) -> Result<Self, HttpsError> {
        let token = match options.token.as_deref().map(str::trim).filter(|it| !it.is_empty()) {
            None => Token::None,
            Some(token) => token.strip_prefix('@').map_or_else(
                || Token::Fixed(text::value(token).to_owned()),
                |it| Token::InFile(it.into()),
            ),
        };
        token.add_to(&mut HeaderMap::new())?;
        let client = new_client(url)?;
        let url = url.with_path(inline::DOCUMENT_PATH, None);
        let invalid = |cause: &str| HttpsError::Untrusted(format!("{url}: {cause}"));
        let fetched = exchange(client.get(url.0.clone()), document::SIZE_MAX, OPEN_TIMEOUT).await;
        let fetched = fetched.map_err(|error| match error {
            HttpsError::Lost(cause) => HttpsError::Unreachable(cause),
            error => error,
        })?;
        if fetched.status.is_server_error() || fetched.status == StatusCode::TOO_MANY_REQUESTS {
            return Err(HttpsError::Unreachable(format!("{url}: {fetched}")));
        }
        let found =
            document::parse(&fetched.body).ok().filter(|_| fetched.status == StatusCode::OK);
        let found = found.and_then(|it| Some((document::api_in(&it)?, it)));
        let ((api, body_max), found) =
            found.ok_or_else(|| invalid(&format!("{}; {NO_LISTENER}", fetched.status)))?;
        // [INL-9] The host selects the API.
        if url.web_did().is_some_and(|did| !document::is_for_host(&found, &did)) {
            return Err(invalid(CHANGED_HOST));
        }
        let pin = document::pin_in(&found).map_err(|cause| invalid(&cause))?;
        check_pin(&url, pin, &options)?;
        let home = options.home.as_ref();
        let revoked = revoked_nodes(home, pin)?;
        let key_lists = KeyLists::new(home.map(KnownKeys::in_home), revoked, options.notify);
        let body_max = body_max.min(BODY_MAX);
        let listener = Listener {
            client,
            url: url.with_path("/", None),
            pin,
            api,
            body_max,
            key_lists,
            mcp: document::mcp_in(&found).map(OnceLock::from).unwrap_or_default(),
            token,
            home: options.home,
            revocations_checked: Mutex::new(Instant::now()),
            by_node: Mutex::default(),
        };
        listener.learn_revocations(&found).await;
        Ok(Self(Arc::new(listener)))
    }

    /// Returns the node or the fleet that signs the proofs.
    pub fn pin(&self) -> Pin {
        self.0.pin
    }

    /// Returns the name of the API.
    pub fn api(&self) -> &ApiName {
        &self.0.api
    }

    /// Returns the URL of the API's root.
    pub fn url(&self) -> &HttpsUrl {
        &self.0.url
    }

    /// Returns the node's limit for a request body, in bytes.
    pub fn body_max(&self) -> u64 {
        self.0.body_max
    }

    /// [MCP-10] Like [`known_mcp`], but fetches the document again if it has named no endpoint so far.
    pub(super) async fn current_mcp(&self) -> Option<&McpEndpoint> {
        if let Some(endpoint) = known_mcp(self) {
            return Some(endpoint);
        }
        let endpoint = document::mcp_in(&self.0.fetch_document().await?)?;
        Some(self.0.mcp.get_or_init(|| endpoint))
    }

    /// Returns whether a key list is of the pinned node, or of a node of the pinned fleet.
    pub(crate) fn is_signer(&self, keys: &KeyList) -> bool {
        match self.0.pin {
            Pin::Node(root) => keys.root == root,
            Pin::Fleet(fleet) => Certificate::of(keys).is_some_and(|it| it.fleet == fleet),
        }
    }

    /// Downloads the proof behind a link, without verifying it. `headers` may have the API's own credentials.
    ///
    /// # Errors
    /// If there is no response, or `link` is for another origin.
    pub async fn download(
        &self,
        link: &HttpsUrl,
        mut headers: HeaderMap,
    ) -> Result<UnprovedResponse, HttpsError> {
        self.0.authorize(link, &mut headers)?;
        exchange(
            self.0.client.get(link.0.clone()).headers(headers),
            limits::STORED_MAX,
            EVIDENCE_TIMEOUT,
        )
        .await
    }

    /// [INL-10] Posts a request for evidence to the node `signer`.
    pub(crate) async fn post(
        &self,
        signer: &PublicKey,
        args: &str,
        body: Bytes,
    ) -> Result<UnprovedResponse, HttpsError> {
        let mut url = self.0.url.with_path(inline::EVIDENCE_PATH, None);
        url.0.query_pairs_mut().append_pair("node", &signer.to_string()).append_pair("args", args);
        let mut headers = HeaderMap::new();
        self.0.authorize(&url, &mut headers)?;
        let mut client = self.0.by_node.lock().get(signer).unwrap_or(&self.0.client).clone();
        let mut attempts = if self.0.pin.fleet().is_some() { FLEET_ATTEMPTS } else { 1 };
        let limit = EVIDENCE_TIMEOUT + Duration::from_secs(body.len() as u64 / UPLOAD_RATE_MIN);
        loop {
            let request = client.post(url.0.clone()).headers(headers.clone()).body(body.clone());
            let response = exchange(request, limits::BODY_MAX, limit).await?;
            attempts -= 1;
            if response.status != StatusCode::CONFLICT || attempts == 0 {
                self.0.by_node.lock().insert(*signer, client);
                return Ok(response);
            }
            // A load balancer may keep each connection on one node.
            client = new_client(&url)?;
        }
    }

    /// [INL-11] Fails while the node still has the key list under which its last response was rejected.
    pub(super) async fn check_key_list(&self) -> Result<(), HttpsError> {
        // In a fleet, the next call may reach another node.
        let outdated = self.0.key_lists.outdated.read().clone();
        let Some(outdated) = outdated.filter(|_| self.0.pin.node().is_some()) else {
            return Ok(());
        };
        let unknown =
            |cause: String| HttpsError::Unreachable(format!("the node's key list: {cause}"));
        let response = self.post(&outdated.root, r#"["keys"]"#, Bytes::new()).await;
        let response = response.map_err(|error| unknown(error.to_string()))?;
        let list =
            KeyList::from_bytes(response.body.clone()).ok().and_then(|it| self.newest_keys(it));
        list.ok_or_else(|| unknown(response.to_string()))?;
        match response.body != outdated.to_bytes() {
            true => Ok(()),
            false => Err(HttpsError::Untrusted(format!("the write was not sent: {OUTDATED}"))),
        }
    }

    /// Verifies a key list from the listener, and returns the newest one of that node.
    pub(crate) fn newest_keys(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        self.0.key_lists.newest_after(Some(received).filter(|it| self.is_signer(it))?)
    }
}

/// Returns the endpoint of the node's API, if it is known to be an MCP route.
pub fn known_mcp(node: &HttpsNode) -> Option<&McpEndpoint> {
    node.0.mcp.get()
}

impl Listener {
    /// [INL-14] Searches for a fleet's newly revoked nodes, unless the last search is recent.
    pub(super) async fn update_revocations(&self) {
        {
            let mut checked = self.revocations_checked.lock();
            if self.pin.fleet().is_none() || checked.elapsed() < REVOCATIONS_AGE {
                return;
            }
            *checked = Instant::now();
        }
        // An audit or another client may have stored a newer roster.
        let stored = revoked_nodes(self.home.as_ref(), self.pin).unwrap_or_default();
        self.key_lists.revoked.write().extend(stored);
        let update = async {
            if let Some(found) = self.fetch_document().await {
                self.learn_revocations(&found).await;
            }
        };
        let _or_next_time = timeout(REVOCATIONS_TIMEOUT, update).await;
    }

    /// [INL-14] Fetches the roster if the document `found` counts more revoked nodes than are known. A revoked
    /// node could as well state no number, so a failure stops no call.
    async fn learn_revocations(&self, found: &Value) {
        let known = self.key_lists.revoked.read().len() as u64;
        if document::revoked_in(found) > known
            && let Some((roster, text)) =
                fetch_roster(&self.client, &self.url, &self.token, self.pin).await
        {
            self.key_lists.revoked.write().extend(roster.revoked());
            // A home directory may be read-only.
            let _optional = self.home.as_ref().map(|it| known_rosters::advance(it, &roster, &text));
        }
    }

    async fn fetch_document(&self) -> Option<Value> {
        let url = self.url.with_path(inline::DOCUMENT_PATH, None);
        let fetched =
            exchange(self.client.get(url.0), document::SIZE_MAX, OPEN_TIMEOUT).await.ok()?;
        document::parse(&fetched.body).ok().filter(|_| fetched.status == StatusCode::OK)
    }

    /// Adds the token to the headers of a request for `url`.
    pub(super) fn authorize(
        &self,
        url: &HttpsUrl,
        headers: &mut HeaderMap,
    ) -> Result<(), HttpsError> {
        if url.0.origin() != self.url.0.origin() {
            return Err(HttpsError::Usage(format!(
                "{} is not {}",
                url.origin(),
                self.url.origin()
            )));
        }
        self.token.add_to(headers)
    }
}

impl Token {
    fn add_to(&self, headers: &mut HeaderMap) -> Result<(), HttpsError> {
        let invalid = |cause: &dyn fmt::Display| HttpsError::Usage(format!("the token: {cause}"));
        let token = match self {
            Self::None => return Ok(()),
            Self::Fixed(token) => token.clone(),
            Self::InFile(path) => {
                let file =
                    text::read(path, limits::OUTSIDE_TOKEN_MAX).map_err(|it| invalid(&it))?;
                let token = text::value(&file).to_owned();
                if token.is_empty() {
                    return Err(invalid(&format_args!("{} is empty", path.display())));
                }
                token
            }
        };
        // The program's own `Authorization` is for the API.
        let (name, value) = match (
            headers.contains_key(header::AUTHORIZATION),
            token.starts_with(API_KEY_PREFIX),
        ) {
            (false, _) => (header::AUTHORIZATION, format!("Bearer {token}")),
            (true, true) => (HeaderName::from_static("x-api-key"), token),
            (true, false) => (header::PROXY_AUTHORIZATION, format!("Bearer {token}")),
        };
        let mut value = HeaderValue::try_from(value).map_err(|it| invalid(&it))?;
        value.set_sensitive(true);
        // The listener rejects a request with several keys, and the API may have its own `X-Api-Key`.
        match headers.contains_key(&name) && name != header::PROXY_AUTHORIZATION {
            true => {
                let mut bearer = HeaderValue::from_bytes(&[b"Bearer ", value.as_bytes()].concat())
                    .map_err(|it| invalid(&it))?;
                bearer.set_sensitive(true);
                headers.insert(header::PROXY_AUTHORIZATION, bearer)
            }
            false => headers.insert(name, value),
        };
        Ok(())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

impl fmt::Debug for HttpsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpsOptions").field("pin", &self.pin).finish_non_exhaustive()
    }
}

fn revoked_nodes(home: Option<&Home>, pin: Pin) -> Result<Vec<PublicKey>, HttpsError> {
    let (Some(home), Pin::Fleet(fleet)) = (home, pin) else { return Ok(Vec::new()) };
    let roster = known_rosters::read(home, &fleet).map_err(|error| {
        let file = known_rosters::roster_file(home, &fleet);
        HttpsError::Untrusted(format!("can't read the roster {}: {error}", file.display()))
    })?;
    Ok(roster.iter().flat_map(|it| it.revoked()).collect())
}

/// Returns the listener's roster and its text, if the pinned fleet has signed it.
async fn fetch_roster(
    client: &Client,
    url: &HttpsUrl,
    token: &Token,
    pin: Pin,
) -> Option<(Verified<Roster>, Bytes)> {
    let fleet = pin.fleet()?;
    let mut url = url.with_path(inline::EVIDENCE_PATH, None);
    url.0.query_pairs_mut().append_pair("args", r#"["roster"]"#);
    let mut headers = HeaderMap::new();
    token.add_to(&mut headers).ok()?;
    let request = client.post(url.0).headers(headers).body(Bytes::new());
    let text = exchange(request, limits::BODY_MAX, OPEN_TIMEOUT).await.ok()?.body;
    Some((Roster::verify(&text).ok().filter(|it| it.fleet == fleet)?, text))
}

/// [INL-9] Compares the document's pin with the expected one, and stores it if the domain is new.
fn check_pin(url: &HttpsUrl, shown: Pin, options: &HttpsOptions) -> Result<(), HttpsError> {
    let origin = url.origin();
    let (expected, remedy) = match (options.pin, url.web_did().zip(options.home.as_ref())) {
        (Some(pin), _) => (pin, "pin that instead".to_owned()),
        (None, Some((did, home))) => {
            let domains = KnownDomains::in_home(home);
            let pin = match domains.get(&did)? {
                Some(pin) => pin,
                None => {
                    let pin = domains.pin(&did, shown)?;
                    options.notify.inspect(|notify| notify(&format!("pinned {did} as {pin}")));
                    pin
                }
            };
            (
                pin,
                format!(
                    "note the old one for earlier proofs, and remove {}",
                    domains.path(&did).display()
                ),
            )
        }
        (None, None) => {
            return Err(HttpsError::Untrusted(format!(
                "{origin} can't be pinned by a domain name; confirm its DID with its operator, then pass: --pin {shown}"
            )));
        }
    };
    if shown == expected {
        return Ok(());
    }
    Err(HttpsError::Untrusted(format!(
        "{origin} is {shown}, but {expected} is pinned. Check the address. If its operator confirms the change, {remedy}"
    )))
}

fn new_client(url: &HttpsUrl) -> Result<Client, HttpsError> {
    let proxy = ProxyUse::OwnScheme;
    proxy.proxy_for(&url.origin()).map_err(|error| HttpsError::Unreachable(error.to_string()))?;
    // [INL-8] It repeats no request. The listener gives each a new ID, so it would run a write twice.
    // It uses HTTP/1.1. On a shared HTTP/2 connection, unread streams would block other calls, and its end would
    // fail all writes.
    let builder = client_builder("cmtp", proxy, None);
    let builder = builder.map_err(|error| HttpsError::Usage(error.to_string()))?;
    let builder = builder.user_agent(USER_AGENT).connect_timeout(OPEN_TIMEOUT);
    // The listener leaves an upload unread while its call waits in the queue, for longer than the default.
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(None);
    Ok(builder.build()?)
}

/// Sends a request whose response is no proof, and reads up to `max` bytes of that. Its head must arrive within `limit`.
async fn exchange(
    request: RequestBuilder,
    max: u64,
    limit: Duration,
) -> Result<UnprovedResponse, HttpsError> {
    read_whole(within(limit, request.send()).await?, max).await
}

async fn within<T>(
    limit: Duration,
    step: impl Future<Output = reqwest::Result<T>>,
) -> Result<T, HttpsError> {
    let late = |_elapsed| HttpsError::Lost(format!("nothing arrived for {} s", limit.as_secs()));
    Ok(timeout(limit, step).await.map_err(late)??)
}

pub(super) async fn read_whole(
    mut response: Response,
    max: u64,
) -> Result<UnprovedResponse, HttpsError> {
    let mut body = BytesMut::new();
    while let Some(chunk) = within(EVIDENCE_TIMEOUT, response.chunk()).await? {
        if (body.len() + chunk.len()) as u64 > max {
            return Err(HttpsError::Lost(format!("it exceeds {max} bytes")));
        }
        body.extend_from_slice(&chunk);
    }
    let headers = std::mem::take(response.headers_mut());
    Ok(UnprovedResponse { status: response.status(), headers, body: body.freeze() })
}

pub(super) const USER_AGENT: &str = concat!("cmtp/", env!("CARGO_PKG_VERSION"));
const NO_LISTENER: &str = "this server does not send proofs over HTTPS; check the address. A shared door sends only links";
const CHANGED_HOST: &str = "a proxy has changed the header Host, so calls could reach another API; \
                            ask the operator to let the proxy pass Host unchanged";
pub(super) const OUTDATED: &str = "the node has gone back to an older key list, as after a restore from a snapshot; \
                                   ask its operator to run `cmtpd keys rotate --now`";
const API_KEY_PREFIX: &str = "cmtp_";
/// A listener can't make a client hold more of one body.
const BODY_MAX: u64 = 16 * limits::BODY_MAX;
/// One call in this time waits for the listener's document.
const REVOCATIONS_AGE: Duration = Duration::from_secs(30);
const REVOCATIONS_TIMEOUT: Duration = Duration::from_secs(5);
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// Exceeds the time that a node gives its signer and its authority together.
const EVIDENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest upload to wait for, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 8 << 10;
/// With ten nodes behind a balancer that picks at random, one request in a hundred needs more.
const FLEET_ATTEMPTS: u32 = 44;
