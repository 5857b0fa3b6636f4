//! The listener's DID document, and the evidence for proofs that callers hold. See
//! `cmtp-spec/spec/40-inline-proofs.md`.

use std::time::Duration;

use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_base::text::WebDid;
use cmtp_client_core::https::document;
use cmtp_client_door::{InlineProof, Problem};
use cmtp_codec::fleet::Pin;
use cmtp_server_core::access::rule::check_not_removed;

use crate::in_process::problem;
use crate::proofs::ProofOwner;
use crate::proofs::journal::JournalProofs;
use crate::users::limits::Account;

impl JournalProofs {
    /// [INL-9] Responds to a request for the DID document, which needs no credentials.
    pub(crate) fn document(&self, request: &Request) -> Result<Response, Problem> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Err(not_allowed("GET, HEAD"));
        }
        let current = self.node.latest()?;
        let fleet = current.live.config.fleet.as_ref().map(|it| Pin::Fleet(it.id));
        let pin = fleet.unwrap_or(Pin::Node(current.node.did()));
        let host = request.headers().get(header::HOST).and_then(|it| it.to_str().ok());
        let did = host.and_then(|it| WebDid::from_domain(&format!("{it}/.cmtp")));
        let did = did.map_or_else(|| pin.to_string(), |it| it.to_string());
        let mut body = document::of_listener(&did, pin, &self.api, current.live.body_max);
        let endpoints = current.live.config.mcp_endpoints();
        if let Some((_, endpoint)) = endpoints.into_iter().find(|(api, _)| **api == self.api) {
            document::add_mcp(&mut body, endpoint);
        }
        if let Some(roster) = current.node.fleet().and_then(|it| it.roster()) {
            document::add_revoked(&mut body, roster.revoked().count());
        }
        Ok(uncached("application/did+json", format!("{body:#}\n").into()))
    }

    /// [INL-1] Takes a request's wish for a proof in its response.
    pub(crate) fn take_inline_request(
        &self,
        request: &mut Request,
    ) -> Result<Option<InlineProof>, Problem> {
        let inline_proof = InlineProof::take(request)?;
        if inline_proof.is_some() {
            self.node.latest()?.live.check_gives_evidence().map_err(problem)?;
        }
        Ok(inline_proof)
    }

    /// [INL-10] Responds to a request for a key list, a roster, an inclusion proof, a timestamp or an export.
    pub(crate) async fn evidence(
        &self,
        request: Request,
        owner: &ProofOwner,
        account: &Account,
    ) -> Result<Response, Problem> {
        if request.method() != Method::POST {
            return Err(not_allowed("POST"));
        }
        let current = self.node.latest()?;
        current.live.check_gives_evidence().map_err(problem)?;
        let iam = &current.node.pipeline().iam;
        check_not_removed(&iam.sessions, &owner.user).map_err(problem)?;
        let query = request.uri().query().unwrap_or_default().as_bytes();
        let parameter = |name: &str| {
            let found = url::form_urlencoded::parse(query).find(|it| it.0 == name);
            let missing =
                || Problem::new(StatusCode::BAD_REQUEST, format!("the query has no {name}"));
            found.map(|it| it.1.into_owned()).ok_or_else(missing)
        };
        let args = parameter("args")?;
        // [INL-14] Any node of a fleet responds.
        if args == r#"["roster"]"# {
            let roster = current.node.fleet().and_then(|it| it.revoking_roster());
            let roster =
                roster.ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, NO_REVOCATION))?;
            return Ok(uncached("application/octet-stream", roster.into()));
        }
        if parameter("node")? != current.node.did().to_string() {
            return Err(Problem::new(StatusCode::CONFLICT, OTHER_NODE));
        }
        let stored = account.share.read(request.into_body(), current.live.body_max).await?;
        account.take_bytes(stored.len())?;
        let body = match args.as_str() {
            r#"["keys"]"# => iam.keys.get().list().to_bytes(),
            _ => {
                let caller = format!("{} {}", self.api, owner.quota_name());
                let proofs = &current.proofs;
                proofs
                    .for_listener(&args, stored, &caller, CHECKPOINT_WAIT)
                    .await
                    .map_err(problem)?
            }
        };
        Ok(uncached("application/octet-stream", body))
    }
}

fn uncached(media_type: &'static str, body: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, media_type), (header::CACHE_CONTROL, "no-store")], body)
        .into_response()
}

fn not_allowed(methods: &'static str) -> Problem {
    let problem =
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, format!("this path takes only {methods}"));
    problem.with_header(header::ALLOW, HeaderValue::from_static(methods))
}

/// Shorter than the time after which most proxies give up.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(50);
const NO_REVOCATION: &str = "this node knows of no revoked node in a fleet";
const OTHER_NODE: &str = "another node has signed that proof; try again on a new connection. A node that no longer runs adds no evidence";
