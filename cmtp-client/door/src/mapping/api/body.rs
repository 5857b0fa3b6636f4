//! The choice between a whole body and a duplex call. See `cmtp-spec/spec/35-duplex.md`.

use std::sync::Arc;

use axum::body::Body;
use axum::http::request;
use bytes::Bytes;
use cmtp_client_core::in_process::ErrorLog;
use cmtp_codec::http::grpc::is_standard_read;
use cmtp_spec::binding;

use crate::backend::input::Input;
use crate::backend::routes::{InputKind, Route};
use crate::mapping::grpc::{self, OpenRequest};
use crate::memory::{Charge, Memory};
use crate::problem::Problem;
use crate::server::body::{BodyReader, Unread};
use crate::server::websocket;

/// The body of a request, as it goes to the node.
#[derive(Default)]
pub(super) struct CallBody {
    /// Empty in a duplex call.
    pub(super) whole: Bytes,
    pub(super) input: Option<Arc<Input>>,
    _charge: Option<Charge>,
}

/// The facts about a request that limit the reading of its body.
pub(super) struct BodyLimits<'a> {
    pub(super) max: u64,
    pub(super) memory: &'a Arc<Memory>,
    pub(super) errors: &'a ErrorLog,
    pub(super) is_grpc: bool,
    pub(super) is_searched: bool,
    pub(super) wants_proof: bool,
}

impl CallBody {
    /// Reads a body to its end. A request that would fail that way becomes a duplex call, if its route
    /// takes one. If it takes none, `newer_route` replaces it.
    pub(super) async fn read(
        head: &request::Parts,
        body: Body,
        route: &mut Arc<Route>,
        newer_route: impl Future<Output = Result<Arc<Route>, Problem>>,
        BodyLimits { max, memory, errors, is_grpc, is_searched, wants_proof }: BodyLimits<'_>,
    ) -> Result<Self, Problem> {
        let mut reader = BodyReader::new(body);
        let (kind, read) = if websocket::is_websocket(&head.extensions) {
            (InputKind::WebSocket, Err(Unread::Open(websocket::unsupported())))
        } else if is_grpc {
            let path = head.uri.path();
            let cause = route.lacks(InputKind::Grpc, is_searched);
            let open = OpenRequest::new(errors, path, cause);
            let may_stream = cause.is_none() && !is_standard_read(path);
            (InputKind::Grpc, grpc::read_request(&mut reader, max, memory, may_stream, open).await)
        } else {
            (InputKind::Upload, reader.read(max, memory, |_| None).await)
        };
        let problem = match read {
            Ok(()) => {
                let (whole, _charge) = reader.into_whole();
                return Ok(Self { whole, input: None, _charge });
            }
            // [INL-1] Such a proof has no input layers.
            Err(Unread::Open(problem)) if wants_proof => {
                return Err(problem.because("a request that asks for its proof needs a whole body"));
            }
            // With input, this method would mean a handshake.
            Err(Unread::Open(problem)) if head.method != binding::WEBSOCKET_METHOD => problem,
            Err(Unread::Open(problem) | Unread::Broken(problem)) => return Err(problem),
        };
        if route.lacks(kind, is_searched).is_some() {
            *route = newer_route.await?;
        }
        match route.lacks(kind, is_searched) {
            Some(cause) => Err(problem.because(cause)),
            None => Ok(Self { input: Some(Input::new(kind, reader)), ..Self::default() }),
        }
    }
}
