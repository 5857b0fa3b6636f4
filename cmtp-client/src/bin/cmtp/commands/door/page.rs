//! The browser page of `cmtp door --open`, which shows the door's calls and the node's contents.

mod cluster;
mod events;
mod files;
mod launcher;
mod log;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use cmtp_client::door::{Gateway, guard, http_status};
use cmtp_client::{Answer, Caller, Channel, Request};
use cmtp_client_door::{PageAccess, load_recent};
use cmtp_codec::session::SessionTarget;
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{binding, limits};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::timeout;
use uuid::Uuid;

use crate::commands::door::connections::serve;
use crate::commands::door::page::launcher::Launcher;
use crate::rejection::Rejection;
use crate::terminal;

/// The page's backend. It serves data only to a browser that [`PageAccess`] has admitted.
pub(super) struct Page {
    gateway: Arc<Gateway>,
    channel: Channel,
    caller: Arc<Caller>,
    /// The node's address.
    address: String,
    /// The page's URL.
    url: String,
    access: PageAccess,
    /// The number of proofs from before the door's start that the page lacks.
    unlisted: usize,
}

impl Page {
    /// Serves the page on a free loopback port until the program exits, and opens a browser.
    /// It begins with the latest calls in the directory `proofs`.
    pub(super) async fn open(
        gateway: &Arc<Gateway>,
        channel: &Channel,
        caller: &Arc<Caller>,
        address: String,
        socket: &std::path::Path,
        proofs: Option<&std::path::Path>,
    ) -> anyhow::Result<Launcher> {
        let unlisted = match proofs.zip(channel.pin()) {
            Some((proofs, pin)) => load_recent(gateway.recent(), proofs, pin).context("--open")?,
            None => 0,
        };
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("--open")?;
        let url = format!("http://{}/", listener.local_addr().context("--open")?);
        let (gateway, channel, caller) = (Arc::clone(gateway), channel.clone(), Arc::clone(caller));
        let access = PageAccess::new()?;
        let page = Arc::new(Self { gateway, channel, caller, address, url, access, unlisted });
        let link = page.link()?;
        // Access needs a link from the terminal, so any user may connect.
        let (router, gateway) = (Arc::clone(&page).router(), Arc::clone(&page.gateway));
        tokio::spawn(async move {
            serve(|| listener.accept(), router, gateway, |_peer| Ok(true)).await
        });
        Launcher::open(socket, &link).context("--open")
    }

    /// Prints and returns a single-use link.
    fn link(&self) -> anyhow::Result<String> {
        let link = format!("{}#{}", self.url, self.access.code()?);
        terminal::write_line(&format!("the page, for one browser: {link}"))?;
        Ok(link)
    }

    /// Checks that the request carries the secret.
    fn check(&self, headers: &HeaderMap) -> Result<(), PageError> {
        let presented = headers.get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
        match presented.and_then(|it| it.strip_prefix("Bearer ")) {
            Some(secret) if self.access.admits(secret) => Ok(()),
            _ => {
                Err((StatusCode::UNAUTHORIZED, "open the link that the terminal shows".to_owned()))
            }
        }
    }

    fn router(self: Arc<Self>) -> Router {
        files::routes()
            .route("/access", post(access))
            .route("/node", get(node))
            .route("/reachable", get(reachable))
            .route("/calls", get(calls))
            .route("/calls/{id}", get(call))
            .route("/calls/{id}/proved", get(proved))
            .route("/answers/{target}", get(response))
            .route("/state/{target}/{fields}", get(state))
            .route("/log", get(checkpoint))
            .route("/cluster", get(members))
            .route("/events/{channel}/{from}", get(events::follow))
            .layer(from_fn(guard))
            .with_state(self)
    }

    /// Sends a read to the node, and returns the verified response.
    async fn request(&self, request: Request) -> Result<Answer, PageError> {
        Self::request_on(&self.channel, request).await
    }

    async fn request_on(channel: &Channel, request: Request) -> Result<Answer, PageError> {
        let result = timeout(TIMEOUT, channel.call(request)).await;
        let late =
            "The node has not finished its response. Try again, or stream it with cmtp call.";
        let result = result.map_err(|_elapsed| (StatusCode::GATEWAY_TIMEOUT, late.to_owned()))?;
        result.map_err(bad_gateway)
    }
}

async fn access(State(page): State<Arc<Page>>, code: String) -> Result<String, StatusCode> {
    let secret = page.access.redeem(&code).ok_or(StatusCode::FORBIDDEN)?;
    // The secret stays in one tab. Another tab needs a new link.
    page.link().map_err(|_closed| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok(secret)
}

async fn node(State(page): State<Arc<Page>>, headers: HeaderMap) -> Result<Response, PageError> {
    page.check(&headers)?;
    let did = page.channel.pin().map(|pin| pin.to_string());
    Ok(as_json(
        &json!({ "did": did, "address": page.address, "you": page.caller.identity().did().to_string() }),
    ))
}

/// Returns whether the door has a connection to the node, or can open one. It sends no request.
async fn reachable(
    State(page): State<Arc<Page>>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    let connected = timeout(CONNECT_TIMEOUT, page.channel.connect()).await;
    Ok(as_json(&json!(connected.is_ok_and(|it| it.is_ok()))))
}

/// Returns the recent calls and any log alarm. Every view of the page polls this.
async fn calls(State(page): State<Arc<Page>>, headers: HeaderMap) -> Result<Response, PageError> {
    page.check(&headers)?;
    let listed = page.gateway.recent().list().into_iter().map(|it| {
        json!({
            "id": it.id.to_string(), "time": it.time, "method": it.method, "target": it.target, "status": it.status,
            "kept": it.stored.is_some(),
        })
    });
    let listed: Vec<_> = listed.collect();
    Ok(as_json(&json!({ "alarm": page.alarm().await, "calls": listed, "unlisted": page.unlisted })))
}

async fn call(
    State(page): State<Arc<Page>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    Ok(page.stored(&id)?.into_response())
}

/// Returns an exchange with its inclusion proof.
async fn proved(
    State(page): State<Arc<Page>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    Ok(page.with_proof(&page.stored(&id)?).await?.into_response())
}

/// Forwards a read. Returns the exchange, which the browser verifies like any other.
async fn response(
    State(page): State<Arc<Page>>,
    Path(target): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    page.read(&target, Vec::new()).await
}

/// Forwards a read that only State may serve. `fields` is a JSON object of [`STATE_FIELDS`].
async fn state(
    State(page): State<Arc<Page>>,
    Path((target, fields)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    let mut fields: BTreeMap<String, String> =
        serde_json::from_str(&fields).map_err(bad_request)?;
    if let Some(name) = fields.keys().find(|name| !STATE_FIELDS.contains(&name.as_str())) {
        return Err(bad_request(format!("{name} is not a field of a read of State")));
    }
    // [STT-11]
    fields.insert(binding::EXPECTED_SERVICE.to_owned(), "state".to_owned());
    let fields = fields.into_iter().map(|(name, value)| Field::new(&name, value));
    page.read(&target, fields.collect::<Result<_, _>>().map_err(bad_request)?).await
}

async fn members(State(page): State<Arc<Page>>, headers: HeaderMap) -> Result<Response, PageError> {
    page.check(&headers)?;
    Ok(as_json(&page.cluster().await?))
}

async fn checkpoint(
    State(page): State<Arc<Page>>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.check(&headers)?;
    Ok(as_json(&page.newest_checkpoint().await?))
}

impl Page {
    /// Sends a read to the node, and returns the exchange in the format of a saved file.
    async fn read(&self, target: &str, fields: Vec<Field>) -> Result<Response, PageError> {
        let read = Fqmn::parse_target(target);
        let read = read.map_err(|error| bad_request(format!("{target}: {error}")))?;
        if read.is_write() || SessionTarget::of(read.target()).is_some() {
            return Err((StatusCode::FORBIDDEN, "This page only reads.".to_owned()));
        }
        let request = fields.into_iter().fold(Request::new(read.clone()), Request::field);
        let response = self.request(request).await?;
        match Rejection::of(&response) {
            Some(rejection) => {
                let status = http_status(response.status(), false);
                Err((status, rejection.page_text(&self.caller, &read)))
            }
            None => Ok(response.to_saved().to_stored().into_response()),
        }
    }

    fn stored(&self, id: &str) -> Result<Bytes, PageError> {
        let exchange = Uuid::try_parse(id).ok().and_then(|id| self.gateway.recent().find(id));
        let stored = exchange.and_then(|it| it.stored.clone());
        stored.ok_or_else(|| {
            (StatusCode::GONE, "This exchange was dropped in favor of newer ones.".to_owned())
        })
    }
}

fn as_json(value: &Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

fn bad_request(error: impl std::fmt::Display) -> PageError {
    (StatusCode::BAD_REQUEST, error.to_string())
}

fn bad_gateway(error: impl std::fmt::Display) -> PageError {
    (StatusCode::BAD_GATEWAY, format!("No response from the node: {error}"))
}

/// An HTTP status, and a message to display.
type PageError = (StatusCode, String);

/// The fields that the page may add to a read of State.
const STATE_FIELDS: [&str; 4] = ["verb", "after", "limit", "version"];
/// Short, because calls through the door wait for the attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The deadline that a node gives a service.
const TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
