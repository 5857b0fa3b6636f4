//! C2SP tlog-witness over HTTP.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use cmtp_base::clock;
use cmtp_codec::log::SignedCheckpoint;
use cmtp_server_node::listeners::monitoring::server::{Bounds, serve};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::witness::{Refused, Witness};

/// A witness's HTTP server. It cosigns checkpoints for logs, and serves the latest ones to anyone.
#[derive(Debug)]
pub struct WitnessHttp {
    listener: TcpListener,
    witness: Arc<Witness>,
}

impl WitnessHttp {
    /// Binds the TCP address.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub async fn bind(witness: Arc<Witness>, listen: SocketAddr) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::bind(listen).await?, witness })
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// If the system cannot report the socket's address.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves requests until the process exits.
    pub async fn run(self) -> Infallible {
        #[inline(never)]
        fn boxed(this: WitnessHttp) -> BoxFuture<'static, Infallible> {
            Box::pin(this.serve_pages())
        }
        boxed(self).await
    }

    async fn serve_pages(self) -> Infallible {
        let pages = Router::new()
            .route("/add-checkpoint", post(add_checkpoint))
            .route("/{log}/checkpoint", get(checkpoint))
            .with_state(self.witness);
        serve(self.listener, pages, Bounds::default()).await
    }
}

async fn add_checkpoint(State(witness): State<Arc<Witness>>, body: Body) -> Response {
    // Both the size limit and the timeout apply while the body is read.
    let body = match timeout(READ_TIMEOUT, to_bytes(body, BODY_MAX)).await {
        Ok(Ok(body)) => body,
        Ok(Err(_too_long)) => return StatusCode::PAYLOAD_TOO_LARGE.into_response(),
        Err(_elapsed) => return StatusCode::REQUEST_TIMEOUT.into_response(),
    };
    let Ok(body) = String::from_utf8(body.into()) else {
        return (StatusCode::BAD_REQUEST, "not text\n").into_response();
    };
    // This blocks on the disk, and runs to completion even if the client disconnects.
    let result = spawn_blocking(move || witness.add_checkpoint(&body, clock::now_seconds())).await;
    match result {
        Ok(Ok(line)) => (StatusCode::OK, line).into_response(),
        Ok(Err(error)) => error.into_response(),
        Err(error) => {
            tracing::error!(%error, "the witness failed");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

async fn checkpoint(State(witness): State<Arc<Witness>>, Path(log): Path<String>) -> Response {
    match witness.checkpoint(&log) {
        Some(note) => {
            let headers = [(header::CONTENT_TYPE, TEXT), (header::CACHE_CONTROL, "no-cache")];
            (headers, note).into_response()
        }
        None => (StatusCode::NOT_FOUND, "this witness has not cosigned a checkpoint of this log\n")
            .into_response(),
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let status = match &self {
            // Send only the size, so that the log can send a proof from there.
            Self::OtherSize { known } => {
                let size = [(header::CONTENT_TYPE, SIZE)];
                return (StatusCode::CONFLICT, size, format!("{known}\n")).into_response();
            }
            Self::Malformed(_) | Self::TooLong(_) | Self::OldBeyond { .. } => {
                StatusCode::BAD_REQUEST
            }
            Self::UnknownLog => StatusCode::NOT_FOUND,
            // With 409 or 422, the node would suspect a second copy of itself, and not start.
            Self::NotTrusted(_) | Self::LostEntries(_) | Self::Superseded(_) => {
                StatusCode::FORBIDDEN
            }
            Self::Inconsistent(error) => {
                tracing::warn!(%error, "a log requested a cosignature that would contradict the last one");
                StatusCode::UNPROCESSABLE_ENTITY
            }
            Self::Io(error) => {
                tracing::error!(%error, "the witness cannot store checkpoints, so it signs none");
                StatusCode::INTERNAL_SERVER_ERROR
            }
        };
        (status, format!("{self}\n")).into_response()
    }
}

/// Maximum body size: the `old` line, 63 hashes and the checkpoint.
const BODY_MAX: usize = 64 * 45 + 32 + SignedCheckpoint::FOREIGN_MAX;
/// Timeout for reading a body of a few kilobytes.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const TEXT: &str = "text/plain; charset=utf-8";
const SIZE: &str = "text/x.tlog.size";
