//! The console: a page and a JSON API for finding calls. See `cmtp-spec/spec/39-console.md`.
//!
//! A request passes these modules:
//!
//! 1. `login` authenticates the viewer, and `query` reads what they ask for.
//! 2. `lookup` has the pipeline evaluate the policies and journal the request.
//! 3. `search` finds the calls, on a thread of `worker`. It merges one `scan` for each node of the `fleet`.
//!    The results never enter the journal.
//! 4. `list`, `live`, `usage`, `bundle` or `proof` sends them. For one call, so may `detail` or `body`.
//!
//! `page` serves the files of the web page, which uses only that API.
//!
//! This crate uses the gateway and the crates below it. The gateway knows it only as a `ConsoleSite`.
//!
//! Start from [`Console`] and [`ShownApi`].

#![expect(missing_docs, reason = "many items are public only for the other inner crates")]

mod ahead;
mod body;
mod bundle;
mod call_tree;
mod cursor;
mod detail;
mod fleet;
mod links;
mod list;
mod live;
mod login;
mod lookup;
mod missing;
mod notes;
mod owner;
mod pace;
mod page;
mod past;
mod proof;
mod query;
mod records;
mod row;
mod scan;
mod search;
mod selection;
mod session;
mod source;
mod stream;
mod tab;
mod tail;
mod tails;
pub mod upkeep;
mod usage;
mod words;
mod worker;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header, request};
use axum::response::{IntoResponse, Response};
use cmtp_client_door::{Problem, check_headers};
use cmtp_codec::http::ApiName;
use cmtp_server_gateway::in_process::InProcess;
use cmtp_server_gateway::listener::frontend::ConsoleSite;
use cmtp_server_gateway::site::{Site, Visit};
use futures::future::BoxFuture;

pub use self::owner::OwnerLogin;
use self::query::{Query, View};

/// The console for one configuration.
#[derive(Clone, Debug)]
pub struct Console {
    pub node: Arc<InProcess>,
    /// The site of the API `console`, with its keys and the limits of all viewers.
    pub site: Arc<Site>,
    /// The APIs whose keys can log in.
    pub apis: Vec<ShownApi>,
    /// Set on the loopback port.
    pub owner: Option<Arc<OwnerLogin>>,
}

/// An API of the HTTPS listener.
#[derive(Clone, Debug)]
pub struct ShownApi {
    pub name: ApiName,
    pub site: Arc<Site>,
    /// Its URL, if it has a host name.
    pub url: Option<String>,
}

impl Console {
    async fn route(&self, request: Request, visit: &mut Visit<'_>) -> Result<Response, Problem> {
        check_headers(request.headers())?;
        let (head, _) = request.into_parts();
        let mut response = match (&head.method, head.uri.path()) {
            (&Method::POST, "/login") => self.log_in_owner(&head.headers)?,
            (&Method::GET, "/login") => self.describe_login()?,
            (&Method::GET, "/session") => self.describe_session(&head, visit).await?,
            (&Method::GET, path) => match page::file(path) {
                Some(file) => file,
                None => self.show(&head, visit).await?,
            },
            _ => {
                let problem =
                    Problem::new(StatusCode::METHOD_NOT_ALLOWED, "the console only reads");
                return Err(problem.with_header(header::ALLOW, HeaderValue::from_static("GET")));
            }
        };
        page::protect(
            response.headers_mut(),
            &self.node.latest()?.live.issuers.console_providers(),
        );
        Ok(response)
    }

    /// Responds to a request for calls.
    async fn show(
        &self,
        head: &request::Parts,
        visit: &mut Visit<'_>,
    ) -> Result<Response, Problem> {
        let viewer = self.authenticate(&head.headers, visit).await?;
        let query = Query::parse(&head.uri)?;
        let lookup = self.lookup(&viewer, &query, visit).await?;
        let response = match &query.view {
            View::Page { limit, cursor } => list::page(&lookup, *limit, cursor.clone()).await?,
            View::Live { cursor } => {
                live::follow(&lookup, cursor.clone(), visit.stop.clone()).await?
            }
            View::Csv => list::csv(&lookup).await?,
            View::Usage => usage::by_hour(&lookup).await?,
            View::Bundle => bundle::download(&lookup).await?,
            View::Proof { name, form } => proof::download(&lookup, *name, form, head).await?,
        };
        Ok(lookup.entry.meter(response))
    }
}

impl ConsoleSite for Console {
    fn respond<'a>(
        &'a self,
        request: Request,
        visit: &'a mut Visit<'_>,
    ) -> BoxFuture<'a, Result<Response, Problem>> {
        Box::pin(self.route(request, visit))
    }
}

fn json_response(value: &serde_json::Value) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], format!("{value}\n")).into_response()
}
