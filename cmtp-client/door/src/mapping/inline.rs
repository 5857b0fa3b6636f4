//! The listener's side of a call whose response is its proof. See `cmtp-spec/spec/40-inline-proofs.md`.

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use cmtp_base::entropy;
use cmtp_client_core::https::rename_header;
use cmtp_codec::Layer;
use cmtp_codec::http::Secrets;
use cmtp_codec::inline::{self, InlineRequest, Nonce};

use crate::backend::link_token::LinkToken;
use crate::mapping::grpc;
use crate::mapping::headers;
use crate::problem::Problem;
use crate::server::guard::single;
use crate::server::websocket;

/// A request's wish for its proof as the response.
#[derive(Clone, Copy, Debug)]
pub struct InlineProof {
    pub(crate) token: LinkToken,
    nonce: Nonce,
}

/// An extension of an HTTP response whose body is frames, and whose head is still that of the API.
#[derive(Clone)]
pub(crate) struct Framed {
    nonce: Nonce,
    secret_names: Vec<String>,
}

impl InlineProof {
    /// [INL-1] Removes a request's header `cmtp-proof`, and returns its meaning. Call it before any other check of the headers.
    ///
    /// # Errors
    /// The header is invalid, or the request can't have such a proof.
    pub fn take(request: &mut Request) -> Result<Option<Self>, Problem> {
        let Some(value) = single(request.headers(), &PROOF)? else { return Ok(None) };
        let asked = InlineRequest::parse(value.as_bytes());
        let asked = asked.filter(|it| {
            request.method() != Method::HEAD && (!it.is_head || request.method() == Method::GET)
        });
        let asked = asked.ok_or_else(|| Problem::bad_request(INVALID))?;
        if grpc::is_call(request) || websocket::is_requested(request.headers()) {
            return Err(Problem::bad_request(NO_DUPLEX));
        }
        // [INL-2] The API would not get such a header, although the proof is tied to it.
        let is_named = |name: &str| {
            request.headers().contains_key(name)
                && !headers::end_to_end(request.headers()).any(|it| it.0 == name)
        };
        if InlineRequest::CREDENTIALS.into_iter().any(is_named) {
            return Err(Problem::bad_request(
                "the header connection names a header with credentials",
            ));
        }
        let mut nonce = Nonce([0; 16]);
        entropy::fill(&mut nonce.0).map_err(|error| Problem::unavailable(error.to_string()))?;
        let lines_of = |name: &str| {
            request.headers().get_all(name).iter().map(HeaderValue::as_bytes).collect()
        };
        let token = LinkToken(asked.token(nonce, lines_of));
        request.headers_mut().remove(PROOF);
        for (name, sent_as) in inline::RENAMED_HEADERS {
            rename_header(request.headers_mut(), sent_as, name);
        }
        if asked.is_head {
            *request.method_mut() = Method::HEAD;
        }
        Ok(Some(Self { token, nonce }))
    }

    /// Returns the mark for its response. `head` is the API's layer, if there is one.
    pub(crate) fn framed(self, head: Option<&Layer>) -> Framed {
        let secret_names =
            head.into_iter().flat_map(Secrets::named_by).map(str::to_owned).collect();
        Framed { nonce: self.nonce, secret_names }
    }
}

impl Framed {
    /// [INL-3] [INL-4] Replaces the head of a marked response. Logs and metrics have seen the real one by now.
    pub(crate) fn finish(mut response: Response) -> Response {
        let Some(Self { nonce, secret_names }) = response.extensions_mut().remove() else {
            return response;
        };
        let status = response.status();
        // Firewalls count failed logins, and CDNs replace the bodies of other errors.
        *response.status_mut() = if status.is_client_error() { status } else { StatusCode::OK };
        let old = std::mem::take(response.headers_mut());
        let is_kept = |name: &HeaderName| {
            name.as_str().starts_with("cmtp-")
                || secret_names.iter().any(|it| it == name.as_str() && !it.starts_with("content-"))
        };
        let headers = response.headers_mut();
        headers.extend(
            old.iter()
                .filter(|it| is_kept(it.0))
                .map(|(name, value)| (name.clone(), value.clone())),
        );
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(inline::MEDIA_TYPE));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store, no-transform"));
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        headers.insert(inline::STATUS_HEADER, status.as_u16().into());
        headers.extend(HeaderValue::try_from(nonce.to_string()).map(|it| (NONCE, it)));
        response
    }
}

const PROOF: HeaderName = HeaderName::from_static(inline::PROOF_HEADER);
const NONCE: HeaderName = HeaderName::from_static(inline::NONCE_HEADER);
const INVALID: &str = "invalid cmtp-proof header; expected `inline; nonce=HEX` with 32 digits, and send HEAD as GET with `; head`";
const NO_DUPLEX: &str =
    "a WebSocket or a gRPC call can't return its proof; use its link, or a door over QUIC";
