//! The download of proofs. Each is served only to the user whose call it proves.

use std::path::PathBuf;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::BytesMut;
use cmtp_client::door::{Problem, ProofFile};
use cmtp_codec::http::DoorUser;
use data_encoding::HEXLOWER;
use futures::stream;
use tokio::fs::File;
use tokio::io::AsyncReadExt;
use uuid::Uuid;

/// The names under which proofs are served.
///
/// A name is the message id and a MAC of it and the user. So it needs no table, and the public log,
/// which has the id, does not reveal it.
#[derive(Debug)]
pub(super) struct ProofLinks {
    directory: PathBuf,
    key: hmac::Key,
}

impl ProofLinks {
    pub(super) fn new(directory: PathBuf, secret: &[u8; 32]) -> Self {
        Self { directory, key: hmac::Key::new(hmac::HMAC_SHA256, secret) }
    }

    /// Adds `cmtp-proof` to the response of an exchange, unless it reports a lost proof.
    pub(super) fn add_link(&self, headers: &mut HeaderMap, user: &str) {
        let id = headers.get("cmtp-message-id");
        let Some(id) = id.and_then(|id| Uuid::try_parse_ascii(id.as_bytes()).ok()) else { return };
        if let Ok(link) = HeaderValue::try_from(format!("{PREFIX}{}", self.name(id, user))) {
            headers.entry("cmtp-proof").or_insert(link);
        }
    }

    /// Responds to a request of `user` for the proof `name`.
    pub(super) async fn serve(
        &self,
        name: &str,
        user: &str,
        method: &Method,
        allows_partial: bool,
    ) -> Result<Response, Problem> {
        if ![Method::GET, Method::HEAD].contains(method) {
            let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "a proof can only be read");
            return Err(problem.with_header(header::ALLOW, HeaderValue::from_static("GET, HEAD")));
        }
        // [DOR-13] A door MUST NOT serve a proof to another user.
        let is_own = |id: &Uuid| {
            [user, DoorUser::ANONYMOUS].iter().any(|user| {
                verify_slices_are_equal(self.name(*id, user).as_bytes(), name.as_bytes()).is_ok()
            })
        };
        let id = name.get(..32).and_then(|id| Uuid::try_parse(id).ok()).filter(is_own);
        let id = id.ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, NOT_YOURS))?;
        // The partial file comes first, because it is renamed to the complete one.
        let partial = self.open(id, false).await?;
        let (file, name) = match (self.open(id, true).await?, partial) {
            (Some(complete), _) => complete,
            (None, Some(partial)) if allows_partial => partial,
            (None, Some(_)) => return Err(Problem::new(StatusCode::CONFLICT, INCOMPLETE)),
            (None, None) => return Err(Problem::new(StatusCode::GONE, GONE)),
        };
        let length = file.metadata().await.map_err(unreadable)?.len();
        let chunks = stream::try_unfold(file.take(length), async |mut file| {
            let mut chunk = BytesMut::with_capacity(CHUNK);
            let read = file.read_buf(&mut chunk).await;
            read.map(|read| (read > 0).then(|| (chunk.freeze(), file)))
        });
        let headers = [
            (header::CONTENT_TYPE, "application/cmtp".to_owned()),
            (header::CONTENT_LENGTH, length.to_string()),
            (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
            (header::CACHE_CONTROL, "private, no-store".to_owned()),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        ];
        Ok((headers, Body::from_stream(chunks)).into_response())
    }

    /// Returns a proof's file and its name, if it exists.
    async fn open(&self, id: Uuid, is_complete: bool) -> Result<Option<(File, String)>, Problem> {
        let name = ProofFile::name(id, is_complete);
        match File::open(self.directory.join(&name)).await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            file => Ok(Some((file.map_err(unreadable)?, name))),
        }
    }

    fn name(&self, id: Uuid, user: &str) -> String {
        let tag = hmac::sign(&self.key, &[id.as_bytes(), user.as_bytes()].concat());
        format!("{}{}", id.simple(), HEXLOWER.encode(&tag.as_ref()[..16]))
    }
}

/// Returns the name of the proof that a request is for, if it is for one.
pub(super) fn requested(request: &Request) -> Option<&str> {
    request.uri().path().strip_prefix(PREFIX)
}

fn unreadable(error: std::io::Error) -> Problem {
    Problem::unavailable(format!("the door can't read the proof: {error}"))
}

/// The start of the door's own paths.
const PREFIX: &str = "/.cmtp/";
const NOT_YOURS: &str = "this door has no such proof of yours; use the credentials of the call, and \
                         the door that served it";
const INCOMPLETE: &str = "the response has not ended, or it ended without a final seal; try again \
                          later, or add ?partial for the part that is sealed";
const GONE: &str = "the door no longer has this proof, or the node never responded to the call";
const CHUNK: usize = 64 << 10;
