//! The cause of an error response, and its line in the log.

use axum::http::{Method, StatusCode};
use axum::response::Response;
use cmtp_client_core::in_process::{ErrorLog, ErrorWord, without_keys};
use cmtp_codec::http::grpc::Code;

/// The cause of an error response that no service made, as an extension of the response.
#[derive(Clone, Debug)]
pub(super) struct Cause {
    pub(super) detail: String,
    /// The status for a gRPC client.
    pub(super) code: Code,
    pub(super) word: ErrorWord,
}

/// Logs a response if the door or the node made it. The query is omitted, as it may be secret.
pub(super) fn log_response(errors: &ErrorLog, method: &Method, path: &str, response: &Response) {
    // These are ordinary results of the key-value store.
    let is_ordinary = [StatusCode::NOT_FOUND, StatusCode::PRECONDITION_FAILED];
    if let Some(Cause { detail, .. }) = response.extensions().get()
        && !is_ordinary.contains(&response.status())
    {
        let path = without_keys(path);
        let path = &path[..path.floor_char_boundary(PATH_MAX)];
        errors.log(|| format!("{} {method} {path}: {detail}", response.status().as_u16()));
    }
}

/// Maximum bytes of a path in a line.
const PATH_MAX: usize = 200;
