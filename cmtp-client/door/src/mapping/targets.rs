//! The door for all targets of a node, whose paths are targets such as `/0xS:echo`.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_core::in_process::CutCause;
use cmtp_codec::Fqmn;
use cmtp_codec::mesh::ForwardedTarget;

use crate::backend::received::Chunks;
use crate::backend::recording::Recording;
use crate::backend::relay::{NodeResponse, Relay};
use crate::backend::remote::RemoteNode;
use crate::backend::routes::Route;
use crate::context::Context;
use crate::mapping::headers;
use crate::mapping::request::{HttpRequest, allowed, dropped_headers};
use crate::mapping::response;
use crate::mapping::stream::ResponseStream;
use crate::mapping::target;
use crate::problem::Problem;
use crate::recent::Exchange;
use crate::server::body::read_body;

/// Forwards a request to the target that its path names.
pub(crate) async fn call_target(
    context: &Arc<Context>,
    node: &RemoteNode,
    http: Request,
) -> Result<Response, Problem> {
    let (head, body) = http.into_parts();
    let target = read_target(context, node, head.uri.path()).await?;
    let is_forwarded = ForwardedTarget::is_opcode(target.opcode());
    if head.method == Method::OPTIONS {
        let allow = [(header::ALLOW, allowed(&target))];
        return Ok((StatusCode::NO_CONTENT, allow).into_response());
    }
    context.scope.check(&target)?;
    let body_max = node.body_max().await?;
    let passes_all = |route: Option<&Route>| dropped_headers(&head.headers, route).is_empty();
    // A node does not know the routes of its peers.
    let route = match is_forwarded {
        true => None,
        false => node.route(&target, passes_all).await,
    };
    let route = route.as_deref();
    let mut http_request = HttpRequest::read(target.clone(), &head, route)?;
    let (body, _charge) = read_body(body, body_max, &context.memory).await?;
    http_request.set_body(body)?;
    let relay = Relay {
        request: node.prepare(http_request.request.clone()).await?,
        is_api_post: false,
        is_recorded: context.recent.is_enabled(),
        method: head.method.clone(),
        is_write: target.is_write(),
        is_grpc: false,
        is_buffered: http_request.wants_exchange,
        departure: None,
        cut_cause: CutCause::default(),
        must_finish: false,
        input: None,
    };
    let received = node.call(&relay, &context.warnings).await?;
    node.check_log_after(&relay)?;
    // Anyone may register a name, so the scope applies to its target too.
    context.scope.check_resolved(&target, received.resolved())?;
    let mut response = match received {
        NodeResponse::Complete { answer, stored } => {
            let response = response::whole(&answer, &http_request, route, &context.memory);
            let (method, status) = (relay.method.as_str(), response.status().as_u16());
            context
                .recent
                .add(|| Exchange::new(relay.request.origin(), method, status).with(Some(stored)));
            response
        }
        NodeResponse::Streamed(streaming) => {
            let chunks = Chunks::Remote(streaming);
            let (status, headers) = response::streamed(&chunks, route)?;
            let recording = Recording::new(None, context.recent.is_enabled());
            (status, headers, ResponseStream::new(context, chunks, recording, &relay).into_body())
                .into_response()
        }
    };
    let dropped = dropped_headers(&head.headers, route);
    headers::report_dropped(response.headers_mut(), &dropped);
    let advice = match is_forwarded {
        true => "only Accept, Accept-Language, content and conditional headers reach a peer",
        false => "list it under `headers` in the node's route, or use an API route and --for",
    };
    context.warnings.log_dropped(&dropped, advice);
    Ok(relay.identify(response))
}

/// Returns the target to send for a path. `/@peer/` becomes a `0xP` or `0xPW` target.
async fn read_target(context: &Context, node: &RemoteNode, path: &str) -> Result<Fqmn, Problem> {
    let read = target::read_with_peer(path);
    let (peer, inner) = read.map_err(|error| Problem::bad_request(error.to_string()))?;
    let Some(peer) = peer else { return Ok(inner) };
    let peer = node.peer(&peer, |message| context.warnings.log(message));
    let target = ForwardedTarget { peer: peer.await?, inner }.to_fqmn();
    target.map_err(|error| Problem::bad_request(error.to_string()))
}
