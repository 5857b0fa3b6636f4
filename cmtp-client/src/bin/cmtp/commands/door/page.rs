//! The page of `cmtp door --open`: what went through this door, and what there is at the node, for one person's browser.

mod access;
mod events;
mod files;
mod launcher;
mod log;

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
use cmtp_client::{Answer, Channel, Request};
use cmtp_codec::Fqmn;
use cmtp_codec::session::SessionTarget;
use cmtp_spec::limits;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::time::timeout;
use uuid::Uuid;

use crate::caller::Caller;
use crate::commands::door::listener::serve;
use crate::commands::door::page::access::Access;
use crate::commands::door::page::launcher::Launcher;
use crate::rejection::Rejection;
use crate::terminal;

/// What the page is told of, once its browser showed that it is the one that was let in.
pub(super) struct Page {
    gateway: Arc<Gateway>,
    channel: Channel,
    caller: Arc<Caller>,
    /// The node, as the command line names it.
    address: String,
    /// Where the page is.
    url: String,
    access: Access,
}

impl Page {
    /// Serves the page on a free port of the loopback until the program ends, and opens a browser.
    pub(super) async fn open(
        gateway: &Arc<Gateway>,
        channel: &Channel,
        caller: &Arc<Caller>,
        address: String,
        socket: &std::path::Path,
    ) -> anyhow::Result<Launcher> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.context("--open")?;
        let url = format!("http://{}/", listener.local_addr().context("--open")?);
        let (gateway, channel, caller) = (Arc::clone(gateway), channel.clone(), Arc::clone(caller));
        let page =
            Arc::new(Self { gateway, channel, caller, address, url, access: Access::new()? });
        let link = page.link()?;
        tokio::spawn(serve(listener, Arc::clone(&page).router()));
        Launcher::open(socket, &link).context("--open")
    }

    /// Shows a link that lets one browser in, once.
    fn link(&self) -> anyhow::Result<String> {
        let link = format!("{}#{}", self.url, self.access.code()?);
        terminal::write_line(&format!("the page, for one browser: {link}"))?;
        Ok(link)
    }

    fn router(self: Arc<Self>) -> Router {
        files::routes()
            .route("/access", post(access))
            .route("/node", get(node))
            .route("/calls", get(calls))
            .route("/calls/{id}", get(call))
            .route("/calls/{id}/proved", get(proved))
            .route("/answers/{target}", get(response))
            .route("/log", get(checkpoint))
            .route("/events/{channel}/{from}", get(events::follow))
            .layer(from_fn(guard))
            .with_state(self)
    }

    /// The node's verified answer to a read.
    async fn request(&self, target: Fqmn) -> Result<Answer, PageError> {
        let result = timeout(TIMEOUT, self.channel.call(Request::new(target))).await;
        let late = "The node has not ended its answer yet. Ask again, or follow it with cmtp call.";
        let result = result.map_err(|_elapsed| (StatusCode::GATEWAY_TIMEOUT, late.to_owned()))?;
        result.map_err(bad_gateway)
    }
}

async fn access(State(page): State<Arc<Page>>, code: String) -> Result<String, StatusCode> {
    let secret = page.access.redeem(&code).ok_or(StatusCode::FORBIDDEN)?;
    // A page that is loaded again has forgotten its secret, and needs another link.
    page.link().map_err(|_closed| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok(secret)
}

async fn node(State(page): State<Arc<Page>>, headers: HeaderMap) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    let did = page.channel.node().await.map(|node| node.to_string());
    Ok(as_json(
        &json!({ "did": did, "address": page.address, "you": page.caller.identity.did().to_string() }),
    ))
}

/// The calls, and what is wrong with the node's log: the page asks for this again and again, whatever it shows.
async fn calls(State(page): State<Arc<Page>>, headers: HeaderMap) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    let listed = page.gateway.recent().list().into_iter().map(|it| {
        json!({
            "id": it.id.to_string(), "time": it.time, "method": it.method, "target": it.target, "status": it.status,
            "kept": it.stored.is_some(),
        })
    });
    let listed: Vec<_> = listed.collect();
    Ok(as_json(&json!({ "alarm": page.alarm().await, "calls": listed })))
}

async fn call(
    State(page): State<Arc<Page>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    Ok(page.stored(&id)?.into_response())
}

/// The same exchange with the proof that the node's log has it.
async fn proved(
    State(page): State<Arc<Page>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    Ok(page.with_proof(&page.stored(&id)?).await?.into_response())
}

/// What the node answers to a read, as an exchange that the browser verifies like any other.
async fn response(
    State(page): State<Arc<Page>>,
    Path(target): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    let read = Fqmn::parse_target(&target);
    let read = read.map_err(|error| (StatusCode::BAD_REQUEST, format!("{target}: {error}")))?;
    if read.is_write() || SessionTarget::of(read.target()).is_some() {
        return Err((StatusCode::FORBIDDEN, "This page only reads.".to_owned()));
    }
    let response = page.request(read.clone()).await?;
    match Rejection::of(&response) {
        Some(rejection) => {
            let status = http_status(response.status(), false);
            Err((status, rejection.page_text(&page.caller, &read)))
        }
        None => Ok(response.to_saved().to_stored().into_response()),
    }
}

async fn checkpoint(
    State(page): State<Arc<Page>>,
    headers: HeaderMap,
) -> Result<Response, PageError> {
    page.access.check(&headers)?;
    Ok(as_json(&page.newest_checkpoint().await?))
}

impl Page {
    fn stored(&self, id: &str) -> Result<Bytes, PageError> {
        let exchange = Uuid::try_parse(id).ok().and_then(|id| self.gateway.recent().find(id));
        let stored = exchange.and_then(|it| it.stored.clone());
        stored
            .ok_or_else(|| (StatusCode::GONE, "This exchange made room for later ones.".to_owned()))
    }
}

fn as_json(value: &Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], value.to_string()).into_response()
}

fn bad_gateway(error: impl std::fmt::Display) -> PageError {
    (StatusCode::BAD_GATEWAY, format!("There is no answer from the node: {error}"))
}

/// A status, and a sentence for the page's reader.
type PageError = (StatusCode, String);

/// As long as a node gives a service.
const TIMEOUT: Duration = Duration::from_secs(limits::SERVICE_DEADLINE);
